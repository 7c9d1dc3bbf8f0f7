//! Escapes control characters in everything that the plugin prints. Much of it comes from a group's object or from its
//! servers, whose users could otherwise send commands to the administrator's terminal.
//!
//! The macros shadow those of the standard library throughout the crate, so that no command can forget this.

use bloodraven_types::text::escape_controls;

macro_rules! print {
    ($($argument:tt)*) => { std::print!("{}", $crate::terminal::escape_lines(&format!($($argument)*))) };
}

macro_rules! println {
    () => { std::println!() };
    ($($argument:tt)*) => { std::println!("{}", $crate::terminal::escape_lines(&format!($($argument)*))) };
}

macro_rules! eprintln {
    ($($argument:tt)*) => { std::eprintln!("{}", $crate::terminal::escape_lines(&format!($($argument)*))) };
}

/// Escapes all control characters except line feeds and tabs. A JSON document keeps its value.
pub(crate) fn escape_lines(text: &str) -> String {
    let escape_line = |line: &str| line.split('\t').map(escape_controls).collect::<Vec<_>>().join("\t");
    text.split('\n').map(escape_line).collect::<Vec<_>>().join("\n")
}
