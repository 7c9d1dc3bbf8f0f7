//! Escapes control characters in everything that the plugin prints. Much of it comes from a group's object or from its
//! servers, whose users could otherwise send commands to the administrator's terminal.
//!
//! It also completes each suggested command with the `--context` and `--kubeconfig` of this one. Most of those commands come from
//! the controllers, which know only the namespace.
//!
//! The macros shadow those of the standard library throughout the crate, so that no command can forget either.

use std::io::{self, Write as _};
use std::sync::OnceLock;

use bloodraven_types::command_line::{NAMESPACE_FLAG, quote};
use bloodraven_types::text::escape_controls;

use super::exit;
use crate::cluster::kubeconfig::Cluster;

/// What replaces the namespace's flag in a suggested command.
static SELECTION: OnceLock<String> = OnceLock::new();

macro_rules! print {
    ($($argument:tt)*) => { $crate::output::terminal::write_out(&$crate::output::terminal::prepare(&format!($($argument)*))) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($argument:tt)*) => { print!("{}\n", format_args!($($argument)*)) };
}

macro_rules! eprintln {
    ($($argument:tt)*) => { std::eprintln!("{}", $crate::output::terminal::prepare(&format!($($argument)*))) };
}

/// Makes suggested commands select this cluster.
pub(crate) fn select_cluster(cluster: &Cluster) {
    SELECTION.get_or_init(|| selection(cluster));
}

fn selection(cluster: &Cluster) -> String {
    let kubeconfig = cluster.kubeconfig.as_ref().map(|path| path.display().to_string());
    let flags = [("--kubeconfig", &kubeconfig), ("--context", &cluster.context)].into_iter();
    let flags = flags.filter_map(|(flag, value)| Some(format!("{flag} {} ", quote(value.as_ref()?))));
    flags.collect::<String>() + NAMESPACE_FLAG
}

/// The text as it is shown to a person.
pub(crate) fn prepare(text: &str) -> String {
    escape_lines(&for_selected_cluster(text))
}

/// The text, with commands that select the same cluster as this one.
pub(crate) fn for_selected_cluster(text: &str) -> String {
    complete_commands(text, SELECTION.get().map_or(NAMESPACE_FLAG, String::as_str))
}

/// Prints JSON or YAML, whose values must stay as they are stored.
pub(crate) fn print_document(text: &str) {
    write_out(&escape_lines(text));
}

/// A reader such as `head` may close the pipe, which must neither crash nor interrupt the command.
pub(crate) fn write_out(text: &str) {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            std::eprintln!("error: writing the output: {error}");
            std::process::exit(exit::UNAVAILABLE.into());
        }
        Ok(()) | Err(_) => {}
    }
}

fn complete_commands(text: &str, selection: &str) -> String {
    const START: &str = "kubectl ";
    let mut parts = text.split(START);
    let before = parts.next().unwrap_or_default().to_owned();
    parts.fold(before, |all, part| {
        all + START + &part.replacen(NAMESPACE_FLAG, selection, 1)
    })
}

/// Escapes all control characters except line feeds and tabs. A JSON document keeps its value.
pub(crate) fn escape_lines(text: &str) -> String {
    let escape_line = |line: &str| line.split('\t').map(escape_controls).collect::<Vec<_>>().join("\t");
    text.split('\n').map(escape_line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each command in a message selects the cluster that the user selected, and other text stays as it is.
    #[test]
    fn suggested_commands_select_the_same_cluster() {
        let cluster = Cluster {
            kubeconfig: None,
            context: Some("eu west".to_owned()),
            namespace: None,
        };
        let message = "no --namespace; kubectl get pods --namespace a, or kubectl bloodraven status x --namespace b";
        assert_eq!(
            complete_commands(message, &selection(&cluster)),
            "no --namespace; kubectl get pods --context 'eu west' --namespace a, or kubectl bloodraven status x \
             --context 'eu west' --namespace b"
        );
    }
}
