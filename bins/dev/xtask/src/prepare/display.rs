//! The progress display on standard error: updated in place on a terminal, otherwise printed periodically.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_server_binaries::{Part, Progress};
use indicatif::{FormattedDuration, MultiProgress, ProgressBar, ProgressStyle};

/// How often a terminal is redrawn.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// How often progress is printed when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(8);
/// Tasks that finish sooner than this are not reported.
const MIN_REPORTED_DURATION: Duration = Duration::from_secs(2);
/// The line of a running task.
const TEMPLATE: &str = "{elapsed_precise}  {prefix:8} {wide_msg}";

/// Displays the running tasks by name.
pub(crate) struct ProgressDisplay {
    begun: Instant,
    bars: MultiProgress,
    state: Mutex<State>,
}

struct State {
    tasks: BTreeMap<String, ProgressBar>,
    last_output: Instant,
}

impl ProgressDisplay {
    pub(crate) fn new() -> Self {
        Self {
            begun: Instant::now(),
            bars: MultiProgress::new(),
            state: Mutex::new(State {
                tasks: BTreeMap::new(),
                last_output: Instant::now(),
            }),
        }
    }

    /// Whether lines can be updated in place.
    pub(crate) fn is_terminal(&self) -> bool {
        !self.bars.is_hidden()
    }

    /// Updates a task's progress.
    pub(crate) fn set(&self, task: &str, text: &str) {
        let mut state = self.lock();
        let bar = state.tasks.entry(task.to_owned()).or_insert_with(|| {
            let style = ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_spinner());
            let bar = ProgressBar::hidden().with_style(style).with_prefix(task.to_owned());
            self.bars.add(bar.with_elapsed(self.begun.elapsed()))
        });
        bar.set_message(text.to_owned());
    }

    /// Marks a task as finished. Short tasks are not reported.
    pub(crate) fn finish(&self, task: &str, text: &str) {
        self.remove_task(task);
        if self.begun.elapsed() >= MIN_REPORTED_DURATION {
            self.print_with_time(&format!("{task:<8} {text}"));
        }
    }

    /// Prints a permanent line.
    pub(crate) fn print_line(&self, line: &str) {
        // `MultiProgress::println` would drop the line without a terminal. A closed standard error must not fail the
        // task.
        let _ = self.bars.suspend(|| writeln!(std::io::stderr(), "{line}"));
        self.lock().last_output = Instant::now();
    }

    /// Redraws the tasks or, without a terminal, prints them if there has been no recent output.
    pub(crate) fn show(&self) {
        let state = self.lock();
        if self.is_terminal() {
            state.tasks.values().for_each(ProgressBar::tick);
        } else if state.last_output.elapsed() >= LOG_INTERVAL {
            let tasks = state.tasks.iter();
            let tasks: Vec<String> = tasks.map(|(task, bar)| format!("{task} {}", bar.message())).collect();
            drop(state);
            self.print_with_time(&tasks.join("; "));
        }
    }

    /// Erases the progress lines.
    pub(crate) fn clear(&self) {
        for bar in std::mem::take(&mut self.lock().tasks).into_values() {
            bar.finish_and_clear();
        }
    }

    fn remove_task(&self, task: &str) {
        if let Some(bar) = self.lock().tasks.remove(task) {
            bar.finish_and_clear();
        }
    }

    fn print_with_time(&self, text: &str) {
        self.print_line(&format!("{}  {text}", FormattedDuration(self.begun.elapsed())));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress for ProgressDisplay {
    fn step(&self, part: Part, message: &str) {
        self.set(&part.to_string(), message);
    }

    fn done(&self, part: Part, message: &str) {
        let part = part.to_string();
        self.remove_task(&part);
        self.print_with_time(&format!("{part:<8} {message}"));
    }
}
