//! The summary of a run, and the files that are kept of an episode that did not pass.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use kube::api::ListParams;
use serde::Serialize;
use serde_json::json;

use super::episode::Outcome;
use super::oracle::Violation;
use super::plan::Plan;
use super::testbed::Testbed;

/// Written to `summary.json` after every episode.
#[derive(Serialize)]
pub(super) struct Report {
    seed: u64,
    episodes: Vec<Entry>,
    #[serde(skip)]
    dir: PathBuf,
    /// The command line that replays an episode, without `--episode`.
    #[serde(skip)]
    command: String,
}

#[derive(Serialize)]
struct Entry {
    episode: u32,
    steps: Vec<String>,
    seconds: u64,
    violations: Vec<Violation>,
    error: Option<String>,
    repair_failed: bool,
}

impl Report {
    pub(super) fn new(seed: u64, dir: PathBuf, command: String) -> anyhow::Result<Self> {
        fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        Ok(Self {
            seed,
            episodes: Vec::new(),
            dir,
            command,
        })
    }

    pub(super) async fn add(
        &mut self,
        episode: u32,
        plan: &Plan,
        outcome: &Outcome,
        bed: &Testbed,
    ) -> anyhow::Result<()> {
        let Some(text) = self.record(episode, plan, outcome)? else {
            return Ok(());
        };
        let dir = self.episode_dir(episode);
        let kept = keep_files(&dir, &text, outcome, bed).await;
        kept.with_context(|| format!("writing to {}", dir.display()))
    }

    /// Adds an episode to the summary. Prints and returns its description, unless it has passed without remarks.
    pub(super) fn record(
        &mut self,
        episode: u32,
        steps: &impl ToString,
        outcome: &Outcome,
    ) -> anyhow::Result<Option<String>> {
        let entry = Entry {
            episode,
            steps: steps.to_string().lines().map(|line| line.trim().to_owned()).collect(),
            seconds: outcome.started.elapsed().as_secs(),
            violations: outcome.violations.clone(),
            error: outcome.error.clone(),
            repair_failed: outcome.repair_failed,
        };
        let text = self.describe(&entry).inspect(|text| println!("{text}"));
        self.episodes.push(entry);
        let path = self.dir.join("summary.json");
        fs::write(&path, serde_json::to_string_pretty(self)? + "\n")
            .with_context(|| format!("writing {}", path.display()))?;
        Ok(text)
    }

    /// Prints the summary. An error if an oracle was violated, or if too few episodes could be evaluated.
    pub(super) fn finish(&self) -> anyhow::Result<()> {
        let count = |is_counted: fn(&Entry) -> bool| self.episodes.iter().filter(|entry| is_counted(entry)).count();
        let failed = count(|entry| !entry.violations.is_empty());
        let inconclusive = count(|entry| entry.violations.is_empty() && entry.error.is_some());
        let (seed, total) = (self.seed, self.episodes.len());
        println!("\n== summary ==");
        for text in self.episodes.iter().filter_map(|entry| self.describe(entry)) {
            println!("{text}\n");
        }
        println!(
            "seed {seed}: {} passed, {failed} failed, {inconclusive} inconclusive",
            total - failed - inconclusive
        );
        ensure!(failed == 0, "{failed} of {total} episodes of seed {seed} failed");
        ensure!(
            inconclusive * 4 <= total,
            "{inconclusive} of {total} episodes could not be evaluated"
        );
        Ok(())
    }

    /// `None` for an episode that passed without remarks.
    fn describe(&self, entry: &Entry) -> Option<String> {
        let verdict = if !entry.violations.is_empty() {
            "FAILED"
        } else if entry.error.is_some() {
            "INCONCLUSIVE"
        } else if entry.repair_failed {
            "PASSED, BUT NOT REPAIRED"
        } else {
            return None;
        };
        let mut lines = vec![format!("{verdict}: seed {}, episode {}", self.seed, entry.episode)];
        lines.extend(entry.steps.iter().cloned());
        lines.extend(entry.violations.iter().map(|violation| format!("violated {violation}")));
        lines.extend(entry.error.iter().map(|error| format!("error: {error}")));
        lines.push(format!("files: {}", self.episode_dir(entry.episode).display()));
        lines.push(format!("replay: {} --episode {}", self.command, entry.episode));
        Some(lines.join("\n  "))
    }

    pub(super) fn episode_dir(&self, episode: u32) -> PathBuf {
        self.dir.join(format!("episode-{episode}"))
    }
}

async fn keep_files(dir: &Path, description: &str, outcome: &Outcome, bed: &Testbed) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    fs::write(
        dir.join("steps.txt"),
        format!("{description}\n\n{}\n", outcome.log.join("\n")),
    )?;
    fs::write(dir.join("group.json"), format!("{:#}\n", bed.group.latest().json()))?;
    let mut history = String::new();
    for (time, group) in bed.group.take_history() {
        let seconds = time.saturating_duration_since(outcome.started).as_secs_f64();
        writeln!(
            history,
            "{}",
            json!({ "seconds": seconds, "status": group.json().get("status") })
        )?;
    }
    fs::write(dir.join("status-history.jsonl"), history)?;
    for (name, path) in bed.log_files() {
        fs::copy(path, dir.join(name))?;
    }
    // The API server may be the reason why the episode failed, and the files above are worth keeping then too.
    if let Ok(events) = bed.events(&ListParams::default()).await {
        let field = |event: &kube::api::DynamicObject, name| {
            event
                .data
                .get(name)
                .and_then(|text| text.as_str())
                .unwrap_or_default()
                .to_owned()
        };
        let line = |event| {
            ["eventTime", "reason", "message"]
                .map(|name| field(event, name))
                .join(" ")
                + "\n"
        };
        fs::write(dir.join("events.txt"), events.iter().map(line).collect::<String>())?;
    }
    if let Ok(explanation) = bed.plugin(&["explain", bed.group_name()]).await {
        fs::write(dir.join("explain.txt"), explanation.text + "\n")?;
    }
    Ok(())
}
