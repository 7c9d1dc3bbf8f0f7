//! The progress display on standard error: updated in place on a terminal, otherwise printed periodically.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_server_binaries::{Part, Progress};
use bloodraven_tasks::pulse::clock;

/// How often a terminal is redrawn.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// How often progress is printed when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(8);
/// Tasks that finish sooner than this are not reported.
const MIN_REPORTED_DURATION: Duration = Duration::from_secs(2);
/// Lines are truncated to this width so that they do not wrap.
const WIDTH: usize = 78;

/// Displays the running tasks by name.
pub(crate) struct Screen {
    begun: Instant,
    is_terminal: bool,
    state: Mutex<State>,
}

struct State {
    tasks: BTreeMap<String, String>,
    /// The number of lines to overwrite on the next redraw.
    drawn: usize,
    /// The time of the last output.
    last_output: Instant,
}

impl Screen {
    /// Creates a display, detecting whether standard error is a terminal.
    pub(crate) fn new() -> Self {
        let state = State {
            tasks: BTreeMap::new(),
            drawn: 0,
            last_output: Instant::now(),
        };
        Self {
            begun: Instant::now(),
            is_terminal: std::io::stderr().is_terminal(),
            state: Mutex::new(state),
        }
    }

    /// Whether lines can be updated in place.
    pub(crate) const fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Updates a task's progress.
    pub(crate) fn set(&self, task: &str, text: &str) {
        self.lock().tasks.insert(task.to_owned(), text.to_owned());
    }

    /// Marks a task as finished. Short tasks are not reported.
    pub(crate) fn finish(&self, task: &str, text: &str) {
        if self.begun.elapsed() >= MIN_REPORTED_DURATION {
            self.print_line(&format!("{}  {task:<8} {text}", clock(self.begun.elapsed())));
        }
        self.lock().tasks.remove(task);
    }

    /// Prints a permanent line.
    pub(crate) fn print_line(&self, line: &str) {
        let mut state = self.lock();
        self.write(&mut state, &format!("{line}\n"), 0);
    }

    /// Redraws the tasks or, without a terminal, prints them if there has been no recent output.
    pub(crate) fn show(&self) {
        let mut state = self.lock();
        let time = clock(self.begun.elapsed());
        let mut tasks = state.tasks.iter();
        if self.is_terminal {
            let lines: Vec<String> = tasks.map(|(task, text)| format!("{time}  {task:<8} {text}")).collect();
            let lines: String = lines.iter().map(|line| truncate(line) + "\n").collect();
            let count = state.tasks.len();
            self.write(&mut state, &lines, count);
        } else if state.last_output.elapsed() >= LOG_INTERVAL {
            let first = tasks.next().map(|(task, text)| format!("{task} {text}"));
            let summary = tasks.fold(first.unwrap_or_default(), |summary, (task, text)| {
                format!("{summary}; {task} {text}")
            });
            self.write(&mut state, &format!("{time}  {summary}\n"), 0);
        }
    }

    /// Erases the progress lines.
    pub(crate) fn clear(&self) {
        let mut state = self.lock();
        self.write(&mut state, "", 0);
    }

    /// Overwrites the progress lines with `text`, whose last `drawn` lines are overwritten by the next call.
    fn write(&self, state: &mut State, text: &str, drawn: usize) {
        let over = if state.drawn > 0 {
            format!("\x1b[{}F\x1b[J", state.drawn)
        } else {
            String::new()
        };
        // A closed standard error must not fail the task.
        let _ = std::io::stderr().write_all((over + text).as_bytes());
        state.drawn = drawn;
        state.last_output = Instant::now();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress for Screen {
    fn step(&self, part: Part, message: &str) {
        self.set(&part.to_string(), message);
    }

    fn done(&self, part: Part, message: &str) {
        let part = part.to_string();
        self.print_line(&format!("{}  {part:<8} {message}", clock(self.begun.elapsed())));
        self.lock().tasks.remove(&part);
    }
}

fn truncate(line: &str) -> String {
    if line.chars().count() <= WIDTH {
        return line.to_owned();
    }
    line.chars().take(WIDTH - 1).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::{WIDTH, truncate};

    /// Long lines are truncated, because the wrapped part would never be erased.
    #[test]
    fn long_lines_are_cut() {
        assert_eq!(truncate("short"), "short");
        assert_eq!(truncate(&"ä".repeat(200)).chars().count(), WIDTH);
    }
}
