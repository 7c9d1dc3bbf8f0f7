//! Extracts metrics, annotations and log lines from the sources of the deployed crates.
//!
//! The scanner understands only strings, brackets and commas. Code that it cannot parse is an error, never a silent
//! omission.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail};

use bloodraven_tasks::Workspace;

/// The prefix of metric names.
const METRIC: &str = "\"bloodraven_";
/// The prefix of annotation keys.
const ANNOTATION: &str = "\"bloodraven.shipstream.io/";
/// The enum whose variants are log lines with fixed messages.
const NAMED_LINES: &str = "LogLine::";
/// The format string with which such a variant is logged.
const NAMED_LINE_FORMAT: &str = "{text}";
/// The log levels that users see.
const LEVELS: [&str; 3] = ["error", "warn", "info"];

/// One crate's sources without their tests.
#[derive(Debug)]
pub(crate) struct Crate {
    /// `libs/types`, `bins/fencer`, …
    pub(crate) folder: String,
    files: Vec<String>,
}

/// A metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Metric {
    /// `counter`, `gauge` or `histogram`.
    pub(crate) kind: &'static str,
    /// The labels, if all of them are inline in the macro calls. `None` if they are built elsewhere.
    pub(crate) labels: Option<BTreeSet<String>>,
    /// Its help text.
    pub(crate) meaning: String,
}

/// A log line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogLine {
    /// Its levels, one unless it is written in several places.
    pub(crate) levels: BTreeSet<String>,
    /// The names of its fields.
    pub(crate) fields: BTreeSet<String>,
}

/// The deployed crates. Tools and test support are one level deeper, in `bins/dev` and `libs/testing`.
pub(crate) fn crates(workspace: &Workspace) -> anyhow::Result<Vec<Crate>> {
    let mut crates = Vec::new();
    for kind in ["libs", "bins"] {
        let folder = workspace.path(kind);
        for entry in std::fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))? {
            let entry = entry.with_context(|| format!("reading {}", folder.display()))?;
            let name = format!("{kind}/{}", entry.file_name().to_string_lossy());
            let source = entry.path().join("src");
            if !source.is_dir() {
                continue;
            }
            let mut files = Vec::new();
            read_sources(&source, &mut files)?;
            crates.push(Crate { folder: name, files });
        }
    }
    crates.sort_by(|one, other| one.folder.cmp(&other.folder));
    Ok(crates)
}

pub(super) fn read_sources(folder: &Path, files: &mut Vec<String>) -> anyhow::Result<()> {
    let mut entries: Vec<_> = std::fs::read_dir(folder)
        .and_then(Iterator::collect)
        .with_context(|| format!("reading {}", folder.display()))?;
    entries.sort_by_key(std::fs::DirEntry::path);
    for entry in entries {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() {
            if name != "testing" && name != "tests" {
                read_sources(&path, files)?;
            }
        } else if path.extension().is_some_and(|end| end == "rs") && name != "tests.rs" && name != "fixture.rs" {
            let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            files.push(code.to_owned());
        }
    }
    Ok(())
}

/// Every metric by its name.
pub(crate) fn metrics(crates: &[Crate]) -> anyhow::Result<BTreeMap<String, Metric>> {
    let mut found = BTreeMap::new();
    for one in crates {
        let constants = one.constants(METRIC);
        let name_of = |argument: &str| -> Option<String> {
            literal(argument).or_else(|| constants.get(argument.rsplit("::").next()?).cloned())
        };
        for file in &one.files {
            for kind in ["counter", "gauge", "histogram"] {
                for arguments in calls(file, &format!("describe_{kind}!(")) {
                    let name = arguments.first().and_then(|argument| name_of(argument));
                    let (Some(name), Some(meaning)) = (name, arguments.get(1).and_then(|text| literal(text))) else {
                        bail!(
                            "{}: cannot parse describe_{kind}!({})",
                            one.folder,
                            arguments.join(", ")
                        );
                    };
                    let labels = one.labels(&name, kind, &name_of);
                    found.insert(name, Metric { kind, labels, meaning });
                }
            }
        }
        for name in constants.values() {
            if !found.contains_key(name) {
                bail!("{}: the metric {name} has no description", one.folder);
            }
        }
    }
    Ok(found)
}

/// Every annotation key, with its doc comment joined into one line.
pub(crate) fn annotations(crates: &[Crate]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for one in crates {
        for file in &one.files {
            let mut meaning: Vec<&str> = Vec::new();
            for line in file.lines() {
                let line = line.trim();
                if let Some(text) = line.strip_prefix("///") {
                    meaning.push(text.trim());
                    continue;
                }
                let key = constant(line, ANNOTATION).map(|(_, key)| key);
                // Skip constants that are only a key prefix.
                if let Some(key) = key.filter(|key| !key.ends_with('/')) {
                    if meaning.is_empty() {
                        bail!("{}: the annotation {key} has no doc comment", one.folder);
                    }
                    found.insert(key, meaning.join(" "));
                }
                meaning.clear();
            }
        }
    }
    Ok(found)
}

/// Every log line at a user-visible level whose message contains `part`, keyed by message.
pub(crate) fn log_lines(crates: &[Crate], part: &str) -> BTreeMap<String, LogLine> {
    let mut found: BTreeMap<String, LogLine> = BTreeMap::new();
    let mut add = |message: String, level: &str, arguments: &[String]| {
        let line = found.entry(message).or_default();
        line.levels.insert(level.to_uppercase());
        line.fields
            .extend(arguments.iter().filter_map(|argument| field(argument)));
    };
    let named = named_texts(crates);
    for file in crates.iter().flat_map(|one| &one.files) {
        for level in LEVELS {
            let head = format!("{level}!(");
            for arguments in calls(file, &head) {
                let message = arguments.iter().find_map(|argument| literal(argument));
                if let Some(message) = message.filter(|message| message.contains(part)) {
                    add(message, level, &arguments);
                }
            }
            for arm in file.split(NAMED_LINES).skip(1) {
                let Some(text) = named.get(identifier(arm)).filter(|text| text.contains(part)) else {
                    continue;
                };
                for arguments in calls(arm, &head) {
                    if arguments
                        .iter()
                        .any(|argument| literal(argument).as_deref() == Some(NAMED_LINE_FORMAT))
                    {
                        add(text.clone(), level, &arguments);
                    }
                }
            }
        }
    }
    found
}

/// The messages of the `LogLine` variants, keyed by variant name.
fn named_texts(crates: &[Crate]) -> BTreeMap<String, String> {
    let files = crates.iter().flat_map(|one| &one.files);
    let bodies = files.filter_map(|file| file.split_once("enum LogLine")?.1.split_once("fn text"));
    let arms = bodies.flat_map(|(_, body)| body.split("Self::").skip(1));
    arms.filter_map(|arm| {
        let text = arm.split_once("=>")?.1.split('"').nth(1)?;
        Some((identifier(arm).to_owned(), text.to_owned()))
    })
    .collect()
}

/// The identifier at the start of the text.
fn identifier(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(text.len());
    text.get(..end).unwrap_or_default()
}

impl Crate {
    /// The crate's source files.
    pub(crate) fn files(&self) -> impl Iterator<Item = &String> {
        self.files.iter()
    }

    #[cfg(test)]
    pub(crate) fn of(folder: &str, code: &str) -> Self {
        Self {
            folder: folder.to_owned(),
            files: vec![code.to_owned()],
        }
    }

    /// String constants whose value starts with `prefix`, keyed by name.
    fn constants(&self, prefix: &str) -> BTreeMap<String, String> {
        let lines = self.files.iter().flat_map(|file| file.lines());
        lines.filter_map(|line| constant(line.trim(), prefix)).collect()
    }

    /// The labels written as `"label" => value` in the metric's macro calls. `None` if any label has another form.
    fn labels(&self, metric: &str, kind: &str, name_of: &impl Fn(&str) -> Option<String>) -> Option<BTreeSet<String>> {
        let heads = [format!(" {kind}!("), format!(":{kind}!(")];
        let calls = self
            .files
            .iter()
            .flat_map(|file| heads.iter().flat_map(|head| calls(file, head)));
        let mut written = calls
            .filter(|arguments| arguments.first().and_then(|argument| name_of(argument)).as_deref() == Some(metric))
            .peekable();
        written.peek()?;
        written
            .flat_map(|arguments| arguments.into_iter().skip(1))
            .map(|argument| literal(argument.split_once("=>")?.0.trim()))
            .collect()
    }
}

/// The name and value of a single-line string constant that starts with `prefix`.
fn constant(line: &str, prefix: &str) -> Option<(String, String)> {
    let (head, value) = line.split_once(": &str = ")?;
    let name = head.rsplit_once("const ")?.1;
    let value = value.strip_suffix(';')?;
    value
        .starts_with(prefix)
        .then(|| Some((name.to_owned(), literal(value)?)))?
}

/// The text of an argument that is one string literal.
fn literal(argument: &str) -> Option<String> {
    let text = argument.trim().strip_prefix('"')?.strip_suffix('"')?;
    (!text.contains('"')).then(|| text.to_owned())
}

/// The name of a field in a call of a log macro.
fn field(argument: &str) -> Option<String> {
    let name = argument.split_once('=').map_or(argument, |(name, _)| name).trim();
    let name = name.trim_start_matches(['%', '?']);
    let plain = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.');
    plain.then(|| name.to_owned())
}

/// The arguments of every call that opens with `head`, split at the commas between them.
fn calls(code: &str, head: &str) -> Vec<Vec<String>> {
    let places = code.match_indices(head).map(|(place, _)| place + head.len());
    places.filter_map(|place| arguments(code.get(place..)?)).collect()
}

fn arguments(code: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    let (mut depth, mut start) = (0_usize, 0_usize);
    let (mut quoted, mut escaped) = (false, false);
    for (place, character) in code.char_indices() {
        if quoted {
            quoted = escaped || character != '"';
            escaped = !escaped && character == '\\';
            continue;
        }
        match character {
            '"' => quoted = true,
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 0 => {
                found.push(code.get(start..place)?.trim().to_owned());
                found.retain(|argument| !argument.is_empty());
                return Some(found);
            }
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 0 => {
                found.push(code.get(start..place)?.trim().to_owned());
                start = place + 1;
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(code: &str) -> Vec<Crate> {
        vec![Crate {
            folder: "libs/x".to_owned(),
            files: vec![code.to_owned()],
        }]
    }

    /// Metrics are found by constant and by literal name, with kind, labels and help text. A metric without a
    /// description is an error.
    #[test]
    fn metrics_are_found() {
        let code = r#"
            const RUNS: &str = "bloodraven_runs_total";
            metrics::describe_counter!(RUNS, "Runs, by site (or none).");
            metrics::counter!(RUNS, "site" => site.to_string(), "result" => "a,b").increment(1);
        "#;
        let found = metrics(&one(code)).unwrap();
        let runs = &found["bloodraven_runs_total"];
        assert_eq!(
            (runs.kind, runs.meaning.as_str()),
            ("counter", "Runs, by site (or none).")
        );
        assert_eq!(runs.labels, Some(["result".to_owned(), "site".to_owned()].into()));
        let error = metrics(&one("const LAG: &str = \"bloodraven_lag\";")).unwrap_err();
        assert!(error.to_string().contains("bloodraven_lag"), "{error}");
        assert!(metrics(&one("describe_gauge!(name(), \"x\");")).is_err());
        let labels = |written: &str| {
            let code = format!("const LAG: &str = \"bloodraven_lag\";\ndescribe_gauge!(LAG, \"x\"); {written}");
            metrics(&one(&code)).unwrap()["bloodraven_lag"].labels.clone()
        };
        assert_eq!(
            labels("metrics::gauge!(LAG).set(1.0);"),
            Some(BTreeSet::new()),
            "it has none"
        );
        assert_eq!(
            labels("metrics::gauge!(LAG, &labels).set(1.0);"),
            None,
            "they are elsewhere"
        );
    }

    /// Annotations are found with their doc comments. An undocumented annotation is an error.
    #[test]
    fn annotations_are_found() {
        let code = "/// Asks for\n/// something.\npub const A: &str = \"bloodraven.shipstream.io/a\";";
        assert_eq!(
            annotations(&one(code)).unwrap()["bloodraven.shipstream.io/a"],
            "Asks for something."
        );
        assert!(annotations(&one("const A: &str = \"bloodraven.shipstream.io/a\";")).is_err());
    }

    /// Only matching log lines are found, with their level and field names, whatever the field values contain.
    #[test]
    fn log_lines_are_found() {
        let code = r#"tracing::warn!(group = %self.key, detail, ?sites, n = list(1, 2), "planned failover: odd");
            tracing::warn!("other"); tracing::debug!("planned failover: quiet");"#;
        let found = log_lines(&one(code), "planned failover");
        assert_eq!(found.len(), 1);
        let line = &found["planned failover: odd"];
        assert_eq!(line.levels, ["WARN".to_owned()].into());
        let fields: Vec<&str> = line.fields.iter().map(String::as_str).collect();
        assert_eq!(fields, ["detail", "group", "n", "sites"]);
    }

    /// A `LogLine` variant takes its message from the enum, and its level and fields from the call that logs it.
    #[test]
    fn named_log_lines_are_found() {
        let code = r#"pub enum LogLine { Stalled { why: u8 } } fn text(&self) -> &str { match self {
            Self::Stalled { .. } => { "planned failover: stalled" } } }
            match line { LogLine::Stalled { why } => tracing::error!(%group, why, "{text}"), }"#;
        let found = log_lines(&one(code), "planned failover");
        let line = &found["planned failover: stalled"];
        assert_eq!(line.levels, ["ERROR".to_owned()].into());
        assert_eq!(line.fields, ["group".to_owned(), "why".to_owned()].into());
    }
}
