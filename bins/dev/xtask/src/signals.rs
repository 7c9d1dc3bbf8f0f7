//! Terminates child processes on SIGTERM or SIGHUP. Otherwise a build or test run would continue for minutes.
//!
//! Ctrl-C needs no handler, because the terminal signals the whole process group. After `exec`, the new binary handles
//! its own signals.

use std::process::{Command, Stdio};

use signal_hook::consts::{SIGHUP, SIGTERM};
use signal_hook::iterator::Signals;

/// Installs the signal handlers.
pub(crate) fn forward_to_children() -> std::io::Result<()> {
    let mut signals = Signals::new([SIGHUP, SIGTERM])?;
    std::thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            terminate_children();
            std::process::exit(128 + signal);
        }
    });
    Ok(())
}

/// Sends SIGTERM to all child processes.
pub(crate) fn terminate_children() {
    let children = children(std::process::id());
    if !children.is_empty() {
        // `kill` prints an error for processes that have already exited.
        let mut kill = Command::new("sh");
        kill.args(["-c", "kill -TERM \"$@\"", "sh"]).args(children);
        let _ = kill.stderr(Stdio::null()).status();
    }
}

/// Returns the PIDs of a process's direct children.
fn children(of: u32) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().into_string().ok());
    ids.filter(|id| {
        let text = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        parent(&text) == Some(of)
    })
    .collect()
}

/// Parses the parent PID from `/proc/…/stat`: the second field after the name, which may contain parentheses and
/// spaces.
fn parent(stat: &str) -> Option<u32> {
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{children, parent};

    /// A child process is found while it runs, regardless of its name.
    #[test]
    fn children_are_found() {
        assert_eq!(parent("12 (odd) name) S 7 12 12 0"), Some(7));
        let mut child = std::process::Command::new("cat")
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let id = child.id().to_string();
        assert!(children(std::process::id()).contains(&id));
        drop(child.stdin.take());
        child.wait().unwrap();
        assert!(!children(std::process::id()).contains(&id));
    }
}
