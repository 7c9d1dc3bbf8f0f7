//! `status --watch`: redraws the status on a terminal, and appends each change to any other output.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use bloodraven_types::{GroupKey, Timestamp};
use console::Term;
use tokio::sync::mpsc;

use super::Status;
use crate::clock;
use crate::cluster::api::ApiServer;
use crate::cluster::feed::{Change, Feed, Groups, Scope};
use crate::cluster::liveness::Leases;
use crate::cluster::snapshot::GroupSnapshot;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::{Columns, detail, list};
use crate::output::terminal::{escape_lines, prepare};

/// Changes within this time are shown together, which bounds the work for a large fleet.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How often ages are updated while nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Shows the status until Ctrl-C, or until the output is closed.
pub(crate) async fn run(server: &ApiServer, options: &Status) -> anyhow::Result<u8> {
    let scope = Scope {
        all_namespaces: options.all_namespaces,
        group: options.group.clone(),
    };
    let (feed, listed) = Feed::open(server, &scope).await?;
    if let Some(name) = options.group.as_ref().filter(|_| listed.is_empty()) {
        let problem = server.missing_group_message(name).await;
        return Ok(exit::report_error(exit::NOT_STARTED, &problem));
    }
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let show = async {
        let mut view = View::new(options);
        let mut changes = vec![Change::Leases(Leases::read(server).await), Change::Listed(listed)];
        loop {
            let text = view.update(std::mem::take(&mut changes))?;
            match io::stdout()
                .write_all(text.as_bytes())
                .and_then(|()| io::stdout().flush())
            {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(exit::SUCCESS),
                written => written?,
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
            let _ = tokio::time::timeout(IDLE_INTERVAL, receiver.recv_many(&mut changes, usize::MAX)).await;
        }
    };
    tokio::select! {
        never = feed.follow(|change| drop(sender.send(change))) => match never {},
        code = show => code,
        Ok(()) = tokio::signal::ctrl_c() => Ok(exit::SUCCESS),
    }
}

struct View<'a> {
    options: &'a Status,
    columns: Columns,
    groups: Groups,
    /// The text that was last appended for each group, without its ages.
    printed: BTreeMap<GroupKey, String>,
}

impl<'a> View<'a> {
    fn new(options: &'a Status) -> Self {
        Self {
            options,
            columns: options.columns(),
            groups: Groups::default(),
            printed: BTreeMap::new(),
        }
    }

    /// Applies the changes and returns the text to write.
    fn update(&mut self, changes: Vec<Change>) -> anyhow::Result<String> {
        let is_table = matches!(self.options.output, Output::Table | Output::Wide);
        let screen = Term::stdout().size_checked().filter(|_| is_table);
        let known_problem = self.groups.problem.clone();
        let mut documents = String::new();
        for change in changes {
            if !is_table {
                documents.push_str(&self.documents(&change)?);
            }
            self.groups.apply(change);
        }
        if let Some((height, width)) = screen {
            return Ok(fit_to_screen(&prepare(&self.frame()), height.into(), width.into()));
        }
        match &self.groups.problem {
            problem if *problem == known_problem => {}
            Some(problem) => eprintln!("not live: {problem}"),
            None => eprintln!("live again"),
        }
        Ok(if is_table {
            prepare(&self.changed_groups())
        } else {
            escape_lines(&documents)
        })
    }

    fn documents(&self, change: &Change) -> anyhow::Result<String> {
        let objects = match change {
            Change::Listed(all) => all.as_slice(),
            Change::Applied(one) | Change::Deleted(one) => std::slice::from_ref(one),
            Change::Lost(_) | Change::Leases(_) => &[],
        };
        let output = self.options.output;
        let separator = if output == Output::Yaml { "---\n" } else { "" };
        let document = |object| Ok(format!("{separator}{}", output.serialize(object)?));
        objects.iter().map(document).collect()
    }

    fn frame(&self) -> String {
        let now = clock::now();
        let mut text = match &self.groups.problem {
            Some(problem) => format!("NOT LIVE: {problem}\n\n"),
            None => format!("Live at {now}; press Ctrl-C to stop\n\n"),
        };
        let all = self.groups.by_key.values();
        text.extend(
            all.clone()
                .filter_map(|seen| Some(format!("{}\n", seen.as_ref().err()?))),
        );
        if self.groups.by_key.is_empty() {
            text.push_str("no groups found\n");
        }
        text + &self.render(&all.flatten().collect::<Vec<_>>(), now)
    }

    fn changed_groups(&mut self) -> String {
        let (mut before, now) = (std::mem::take(&mut self.printed), clock::now());
        let (mut text, mut changed) = (String::new(), Vec::new());
        for (key, seen) in &self.groups.by_key {
            // At the epoch all ages are zero, so the passing of time is not a change unless it changes the verdict.
            let render = |seen: &GroupSnapshot| {
                self.render(&[seen], Timestamp::from_unix_seconds(0)) + &seen.verdict(now).health.label
            };
            let current = seen.as_ref().map_or_else(String::clone, render);
            if before.remove(key).as_ref() != Some(&current) {
                match seen {
                    Ok(seen) => changed.push(seen),
                    Err(problem) => text.push_str(&format!("{problem}\n")),
                }
            }
            self.printed.insert(key.clone(), current);
        }
        text.extend(before.keys().map(|key| format!("{key} was deleted\n")));
        text.push_str(&self.render(&changed, now));
        if text.is_empty() {
            return text;
        }
        format!("--- {}\n{text}", now.to_precise_string())
    }

    fn render(&self, groups: &[&GroupSnapshot], now: Timestamp) -> String {
        match (groups.first(), &self.options.group) {
            (None, _) => String::new(),
            (Some(seen), Some(_)) => detail(seen, self.columns, now),
            (Some(_), None) => list(groups.iter().copied(), self.columns, now),
        }
    }
}

/// Overwrites the screen from the top. Text that does not fit is cut, because scrolling would hide the first lines.
fn fit_to_screen(text: &str, height: usize, width: usize) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    let room = height.saturating_sub(2);
    let notice = format!("({} more lines; enlarge the window)", lines.len().saturating_sub(room));
    if lines.len() > room + 1 {
        lines.truncate(room);
        lines.push(&notice);
    }
    let cut = |line: &&str| {
        let printable = line.chars().filter(|character| !character.is_control());
        printable.take(width.saturating_sub(1)).collect::<String>() + "\x1b[K\n"
    };
    format!("\x1b[H{}\x1b[J", lines.iter().map(cut).collect::<String>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::Fixture;

    /// A log gets only the groups whose row has changed, and a line for a deleted or unreadable group.
    #[test]
    fn only_changes_are_appended() {
        let options = Status {
            group: None,
            all_namespaces: false,
            watch: true,
            output: Output::Table,
        };
        let mut view = View::new(&options);
        let mut after = |change| {
            view.groups.apply(change);
            view.changed_groups()
        };
        let (orders, carts) = (Fixture::idle(), Fixture::idle().with_name("default", "carts"));
        assert!(after(Change::Listed(vec![orders.value(), carts.value()])).contains("carts"));
        assert_eq!(after(Change::Applied(orders.value())), "");
        let text = after(Change::Applied(Fixture::succeeded().value()));
        assert!(text.contains("Succeeded") && !text.contains("carts"), "{text}");
        let text = after(Change::Listed(vec![orders.status("sites", json!(7)).value()]));
        assert!(
            text.contains("reading group orders") && text.contains("default/carts was deleted"),
            "{text}"
        );
    }

    /// A frame never scrolls or wraps, and a message cannot send escape sequences to the terminal.
    #[test]
    fn a_frame_fits_the_screen() {
        let frame = fit_to_screen("a\x1bcdefghij\n2\n3\n4\n", 3, 8);
        assert_eq!(frame, "\x1b[Hacdefgh\x1b[K\n(3 more\x1b[K\n\x1b[J");
    }
}
