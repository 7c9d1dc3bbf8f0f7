//! Extracts metrics, annotations and log lines from the sources of the deployed crates.
//!
//! A metric or log macro whose arguments cannot be parsed is an error, never a silent omission.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail};

use super::macros::Argument;
use super::source::Source;

/// The prefix of metric names.
const METRIC: &str = "bloodraven_";
/// The prefix of annotation keys.
const ANNOTATION: &str = "bloodraven.shipstream.io/";
/// The enum whose variants are log lines with fixed messages.
const NAMED_LINES: &str = "LogLine::";
/// The format string with which such a variant is logged.
const NAMED_LINE_FORMAT: &str = "{text}";
/// The end of the name of a constant whose text `ErrorLog` logs.
const REPEATED_LINE_SUFFIX: &str = "_FAILED";
/// The log levels that users see.
const LEVELS: [&str; 3] = ["error", "warn", "info"];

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

/// Every metric by its name.
pub(super) fn metrics(sources: &[Source]) -> anyhow::Result<BTreeMap<String, Metric>> {
    let mut found = BTreeMap::new();
    // Crates reuse the names of constants, so each crate is resolved separately.
    for files in sources.chunk_by(Source::is_in_same_crate) {
        let constants = files.iter().flat_map(|source| &source.constants);
        let names: BTreeMap<&str, &str> = constants
            // Our MySQL user variables, attributes, roles and accounts have the same prefix as the metrics.
            .filter(|constant| {
                !["_VARIABLE", "_ATTRIBUTE", "_ROLE", "ACCOUNT"]
                    .iter()
                    .any(|suffix| constant.name.ends_with(suffix))
            })
            .filter_map(|constant| Some((constant.name.as_str(), constant.text_with_prefix(METRIC)?)))
            .collect();
        for kind in ["counter", "gauge", "histogram"] {
            let labels = find_labels(files, kind, &names)?;
            for source in files {
                for call in source.parse_calls(&format!("describe_{kind}"))? {
                    let name = resolve_metric(&call.arguments, &names);
                    let meaning = call.arguments.last().and_then(Argument::text);
                    let (name, meaning) = name.zip(meaning).with_context(|| {
                        let path = source.path.display();
                        format!("{path}: describe_{kind}! needs a constant or literal name, and a literal description")
                    })?;
                    let labels = labels.get(&name).cloned().flatten();
                    found.insert(name, Metric { kind, labels, meaning });
                }
            }
        }
        if let Some(name) = names.values().find(|name| !found.contains_key(**name)) {
            bail!("the metric {name} has no description: add a describe_*! call to its crate");
        }
    }
    Ok(found)
}

/// The metric that a macro's first argument names, as a literal or as one of the constants in `names`.
fn resolve_metric(arguments: &[Argument], names: &BTreeMap<&str, &str>) -> Option<String> {
    let first = arguments.first()?;
    let constant = || names.get(first.identifier()?.as_str()).map(|name| (*name).to_owned());
    first.text().or_else(constant)
}

/// For each metric of a kind, the labels written as `"label" => value`. `None` if any label has another form.
fn find_labels(
    files: &[Source],
    kind: &str,
    names: &BTreeMap<&str, &str>,
) -> anyhow::Result<BTreeMap<String, Option<BTreeSet<String>>>> {
    let mut keys: BTreeMap<String, Vec<Option<String>>> = BTreeMap::new();
    for source in files {
        for call in source.parse_calls(kind)? {
            if let Some(name) = resolve_metric(&call.arguments, names) {
                let labels = call.arguments.into_iter().skip(1).map(|argument| argument.key);
                keys.entry(name).or_default().extend(labels);
            }
        }
    }
    let labels = keys.into_iter().map(|(name, keys)| (name, keys.into_iter().collect()));
    Ok(labels.collect())
}

/// Every annotation key, with its doc comment joined into one line.
pub(super) fn annotations(sources: &[Source]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for source in sources {
        for constant in &source.constants {
            // Skip constants that are only a key prefix.
            let Some(key) = constant.text_with_prefix(ANNOTATION).filter(|key| !key.ends_with('/')) else {
                continue;
            };
            if constant.doc.is_empty() {
                bail!("{}: the annotation {key} has no doc comment", source.path.display());
            }
            found.insert(key.to_owned(), constant.doc.clone());
        }
    }
    Ok(found)
}

/// Every selected log line at a user-visible level, keyed by message.
pub(super) fn log_lines(
    sources: &[Source],
    is_selected: impl Fn(&Path, &str) -> bool,
) -> anyhow::Result<BTreeMap<String, LogLine>> {
    let named: Vec<&(String, String)> = sources
        .iter()
        .flat_map(|source| &source.variant_texts)
        .filter(|(variant, _)| variant.starts_with(NAMED_LINES))
        .collect();
    let mut found: BTreeMap<String, LogLine> = BTreeMap::new();
    for source in sources {
        let repeated = source
            .constants
            .iter()
            .filter(|constant| constant.name.ends_with(REPEATED_LINE_SUFFIX));
        let repeated = repeated.filter_map(|constant| constant.text_with_prefix(""));
        for message in repeated.filter(|message| is_selected(&source.path, message)) {
            let line = found.entry(message.to_owned()).or_default();
            line.levels.insert("WARN".to_owned());
            line.fields.insert("error".to_owned());
        }
        for level in LEVELS {
            for call in source.parse_calls(level)? {
                // The arguments after the message belong to its format string.
                let fields = call.arguments.iter().take_while(|argument| argument.text().is_none());
                let messages = match call.arguments.iter().find_map(Argument::text) {
                    Some(format) if format == NAMED_LINE_FORMAT => {
                        let logged = named.iter().filter(|(variant, _)| call.variants.contains(variant));
                        logged.map(|(_, text)| text.clone()).collect()
                    }
                    message => Vec::from_iter(message),
                };
                for message in messages
                    .into_iter()
                    .filter(|message| is_selected(&source.path, message))
                {
                    let line = found.entry(message).or_default();
                    line.levels.insert(level.to_uppercase());
                    line.fields.extend(fields.clone().filter_map(Argument::field_name));
                }
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(code: &str) -> Vec<Source> {
        vec![Source::of(&format!("fn f() {{\n{code}\n}}"))]
    }

    fn is_planned(_: &Path, message: &str) -> bool {
        message.contains("planned failover")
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
        let code = r#"tracing::warn!(group = %self.key, detail, ?sites, n = list(1, 2), "planned failover: odd {}", extra);
            tracing::warn!("other"); tracing::debug!("planned failover: quiet");"#;
        let found = log_lines(&one(code), is_planned).unwrap();
        assert_eq!(found.len(), 1);
        let line = &found["planned failover: odd {}"];
        assert_eq!(line.levels, ["WARN".to_owned()].into());
        let fields: Vec<&str> = line.fields.iter().map(String::as_str).collect();
        assert_eq!(fields, ["detail", "group", "n", "sites"]);
    }

    /// A `LogLine` variant takes its message from the enum, and its level and fields from the call that logs it.
    #[test]
    fn named_log_lines_are_found() {
        let code = r#"pub enum LogLine { Stalled { why: u8 } } impl LogLine { fn text(&self) -> &str { match self {
            Self::Stalled { .. } => { "planned failover: stalled" } } } }
            match line { LogLine::Stalled { why } => tracing::error!(%group, why, "{text}"), }"#;
        let found = log_lines(&one(code), is_planned).unwrap();
        let line = &found["planned failover: stalled"];
        assert_eq!(line.levels, ["ERROR".to_owned()].into());
        assert_eq!(line.fields, ["group".to_owned(), "why".to_owned()].into());
    }

    /// A message that `ErrorLog` gets from a constant is a warning with the field `error`.
    #[test]
    fn repeated_log_lines_are_found() {
        let code = r#"const READ_FAILED: &str = "cannot read"; const PLAN: &str = "no message";"#;
        let found = log_lines(&one(code), |file, _| file.starts_with("libs/x")).unwrap();
        let (levels, fields) = (["WARN".to_owned()].into(), ["error".to_owned()].into());
        assert_eq!(found, [("cannot read".to_owned(), LogLine { levels, fields })].into());
    }

    /// A log macro with arguments that cannot be parsed is an error that names the file.
    #[test]
    fn unknown_syntax_is_an_error() {
        let error = log_lines(&one("tracing::warn!(a b);"), is_planned).unwrap_err();
        assert!(error.to_string().contains("libs/x/src/lib.rs"), "{error}");
    }
}
