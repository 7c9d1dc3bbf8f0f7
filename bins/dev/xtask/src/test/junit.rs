//! Parses nextest's JUnit report, which is configured in `.config/nextest.toml`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use roxmltree::{Document, Node};

use super::level::{Count, skip_reason};
use bloodraven_tasks::Workspace;

/// The maximum length of a failure reason in the summary, in characters.
const MAX_REASON_CHARS: usize = 600;

/// The path of the JUnit report.
pub(crate) fn path(workspace: &Workspace, profile: &str) -> PathBuf {
    workspace
        .programs()
        .with_file_name(format!("nextest/{profile}/tests.xml"))
}

/// Reads the last run's report. Returns `None` if there is none, such as when the tests do not compile.
pub(crate) fn read(path: &Path) -> anyhow::Result<Option<Count>> {
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    let count = count(&text).with_context(|| format!("reading {}", path.display()))?;
    Ok(Some(count))
}

/// Counts the tests, and collects the reasons of those that failed or were skipped.
fn count(text: &str) -> anyhow::Result<Count> {
    let document = Document::parse(text)?;
    let mut count = Count::default();
    for test in document.descendants().filter(|node| node.has_tag_name("testcase")) {
        let bad = test
            .children()
            .find(|node| node.has_tag_name("failure") || node.has_tag_name("error"));
        let suite = test.attribute("classname").unwrap_or_default();
        let name = format!("{suite} {}", test.attribute("name").unwrap_or_default());
        let output = test.children().find(|node| node.has_tag_name("system-out"));
        if let Some(bad) = bad {
            count.failed += 1;
            count.reasons.push((name, reason(bad)));
        } else if let Some(why) = output.and_then(|output| output.text()?.lines().find_map(skip_reason)) {
            count.skipped.push((name, why.to_owned()));
        } else {
            count.passed += 1;
        }
    }
    Ok(count)
}

/// Summarises a failure: the returned error, or the panic message and its location.
fn reason(failure: Node<'_, '_>) -> String {
    let mut lines = failure.text().unwrap_or_default().trim().lines();
    let first = lines.next().unwrap_or_default();
    let summary = if let Some((_, place)) = first.split_once("panicked at ") {
        let message = lines.next().unwrap_or_default().trim();
        format!("{message} ({})", place.trim_end_matches(':'))
    } else if first.is_empty() {
        failure.attribute("type").unwrap_or("no reason given").to_owned()
    } else {
        first.strip_prefix("Error: ").unwrap_or(first).to_owned()
    };
    summary.chars().take(MAX_REASON_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::{count, read};

    /// A report from nextest 0.9.143, with the test output shortened.
    const FILE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="5" skipped="0" failures="4" errors="0" uuid="3ea97fab" timestamp="2026-12-22T03:46:06.186+00:00" time="2.097">
    <testsuite name="bloodraven-stack::e2e" tests="5" skipped="0" errors="0" failures="4">
        <testcase name="kill::aborts" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.193+00:00" time="0.063">
            <failure message="process aborted with signal 6 (SIGABRT)" type="test abort">process aborted with signal 6 (SIGABRT)</failure>
            <system-err></system-err>
        </testcase>
        <testcase name="kill::error" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.205+00:00" time="0.069">
            <failure message="Error: &quot;no write &lt;for&gt; 20s&quot;" type="test failure with exit code 101">Error: &quot;no write &lt;for&gt; 20s&quot;</failure>
        </testcase>
        <testcase name="good" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.278+00:00" time="0.047"/>
        <testcase name="mounts" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.278+00:00" time="0.047">
            <system-out>running 1 test
skipped: it needs root
test mounts ... ok</system-out>
        </testcase>
        <testcase name="panics" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.325+00:00" time="0.424">
            <failure message="thread &apos;panics&apos; (7273) panicked at src/lib.rs:4:50" type="test failure with exit code 101">thread &apos;panics&apos; (7273) panicked at src/lib.rs:4:50:
sum &amp; difference
stack backtrace:</failure>
        </testcase>
        <testcase name="hangs" classname="bloodraven-stack::e2e" timestamp="2026-12-22T03:46:06.277+00:00" time="2.005">
            <failure type="test timeout"/>
        </testcase>
    </testsuite>
</testsuites>"#;

    /// Each kind of failure counts once, and is reported with the test's name and a reason. A test that returns early is skipped.
    #[test]
    fn results_are_read() {
        let found = count(FILE).unwrap();
        assert_eq!((found.passed, found.failed), (1, 4));
        assert_eq!(
            found.skipped,
            [("bloodraven-stack::e2e mounts".to_owned(), "it needs root".to_owned())]
        );
        let expected = [
            ("kill::aborts", "process aborted with signal 6 (SIGABRT)"),
            ("kill::error", "\"no write <for> 20s\""),
            ("panics", "sum & difference (src/lib.rs:4:50)"),
            ("hangs", "test timeout"),
        ];
        let expected = expected.map(|(test, reason)| (format!("bloodraven-stack::e2e {test}"), reason.to_owned()));
        assert_eq!(found.reasons, expected);
    }

    /// A missing or truncated report is never treated as success.
    #[test]
    fn a_missing_or_broken_file_is_no_success() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tests.xml");
        assert_eq!(read(&path).unwrap(), None);
        std::fs::write(&path, &FILE[..FILE.len() - 40]).unwrap();
        assert!(read(&path).is_err());
    }

    /// The nextest configuration writes the report to the expected path.
    #[test]
    fn nextest_writes_the_file() {
        let config = include_str!("../../../../../.config/nextest.toml");
        let named = "[profile.default.junit]\npath = \"tests.xml\"";
        assert!(config.contains(named), "{config}");
    }
}
