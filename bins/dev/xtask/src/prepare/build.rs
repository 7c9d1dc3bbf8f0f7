//! Runs `cargo build` and shows its progress in xtask's display.

use std::io::{BufReader, Read};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use super::display::ProgressDisplay;

/// The task's name on the screen.
const TASK: &str = "programs";
/// The first words of routine status lines, which are hidden. All other output is a warning or error and is shown.
const STATUS_WORDS: [&str; 9] = [
    "Adding",
    "Compiling",
    "Downloaded",
    "Finished",
    "Fresh",
    "Locking",
    "Running",
    "Unpacking",
    "Updating",
];

/// Runs the build to completion.
pub(super) fn run(mut command: Command, screen: &ProgressDisplay) -> anyhow::Result<()> {
    // By default, Cargo prints its progress bar, which has the crate count, only on a terminal.
    command
        .env("CARGO_TERM_PROGRESS_WHEN", "always")
        .env("CARGO_TERM_PROGRESS_WIDTH", "100");
    if screen.is_terminal() {
        command.env("CARGO_TERM_COLOR", "always");
    }
    screen.set(TASK, "checking for changes");
    let child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = child.context("running cargo build")?;
    let stderr = child.stderr.take().context("reading cargo's output")?;
    let mut bytes = BufReader::new(stderr).bytes().map_while(Result::ok);
    let mut in_message = false;
    while let Some(line) = next_line(&mut bytes) {
        let parsed = parse_line(&line);
        // Diagnostics contain empty lines.
        in_message = parsed == CargoLine::Other || in_message && line.is_empty();
        match parsed {
            CargoLine::Progress(text) => screen.set(TASK, &text),
            CargoLine::Ignored | CargoLine::Other if in_message => screen.print_line(&line),
            CargoLine::Ignored | CargoLine::Other => {}
        }
    }
    let status = child.wait().context("waiting for cargo build")?;
    if !status.success() {
        bail!("cargo build failed with {status}");
    }
    screen.finish(TASK, "built");
    Ok(())
}

/// Reads the next line. Progress lines end with a carriage return instead of a newline.
fn next_line(bytes: &mut impl Iterator<Item = u8>) -> Option<String> {
    let mut line = vec![bytes.next()?];
    if line != b"\r" && line != b"\n" {
        line.extend(bytes.take_while(|byte| !matches!(byte, b'\r' | b'\n')));
    }
    Some(String::from_utf8_lossy(&line).trim_end().to_owned())
}

#[derive(Debug, PartialEq, Eq)]
enum CargoLine {
    /// A progress update.
    Progress(String),
    /// Routine output.
    Ignored,
    /// Output to show unchanged.
    Other,
}

fn parse_line(line: &str) -> CargoLine {
    let text = strip_colours(line);
    let text = text.trim();
    let word = text.split_whitespace().next().unwrap_or_default();
    match word {
        "Building" => parse_progress(text).map_or(CargoLine::Ignored, CargoLine::Progress),
        "Downloading" => CargoLine::Progress(text.replacen("Downloading", "downloading", 1)),
        "Fetch" => CargoLine::Progress("updating the crate index".to_owned()),
        "Blocking" => CargoLine::Progress("waiting for another cargo process".to_owned()),
        "" => CargoLine::Ignored,
        word if STATUS_WORDS.contains(&word) => CargoLine::Ignored,
        _ => CargoLine::Other,
    }
}

/// `Building [===>   ] 12/451: tokio, hyper` without the bar.
fn parse_progress(text: &str) -> Option<String> {
    let (_, rest) = text.split_once("] ")?;
    let (count, what) = rest.split_once(':').unwrap_or((rest, ""));
    let (done, all) = count.split_once('/')?;
    let what = if what.trim().is_empty() {
        String::new()
    } else {
        format!(": {}", what.trim())
    };
    Some(format!("{} of {}{what}", done.trim(), all.trim()))
}

/// Removes ANSI escape sequences.
fn strip_colours(line: &str) -> String {
    let mut characters = line.chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        if character == '\x1b' {
            // An escape sequence ends at its first letter.
            characters.by_ref().find(char::is_ascii_alphabetic);
        } else {
            text.push(character);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{CargoLine, next_line, parse_line};

    /// The progress bar is parsed with or without colours, diagnostics are shown, and status lines are hidden.
    #[test]
    fn cargo_output_is_parsed() {
        let progress = |text: &str| CargoLine::Progress(text.to_owned());
        let cases = [
            (
                "    Building [====>      ] 12/451: tokio, hyper(build)",
                progress("12 of 451: tokio, hyper(build)"),
            ),
            (
                "\x1b[1m\x1b[36m    Building\x1b[0m [====>      ] 12/451: tokio",
                progress("12 of 451: tokio"),
            ),
            (
                " Downloading 386 crates, remaining bytes: 19.4MiB   ",
                progress("downloading 386 crates, remaining bytes: 19.4MiB"),
            ),
            ("  Downloaded kube v5.0.0", CargoLine::Ignored),
            ("   Compiling tokio v1.54.1", CargoLine::Ignored),
            ("\x1b[K", CargoLine::Ignored),
            ("error[E0308]: mismatched types", CargoLine::Other),
            ("  --> libs/testing/lab/src/lab.rs:4:5", CargoLine::Other),
        ];
        for (line, expected) in cases {
            assert_eq!(parse_line(line), expected, "{line}");
        }
    }

    /// Both CR and LF end a line, and an empty line does not end the input.
    #[test]
    fn lines_are_split() {
        let mut bytes = b"a\rb\n\nc".iter().copied();
        let lines: Vec<String> = std::iter::from_fn(|| next_line(&mut bytes)).collect();
        assert_eq!(lines, ["a", "b", "", "c"]);
    }
}
