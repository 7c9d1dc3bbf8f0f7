//! The suite's report as HTML, JSON and `JUnit` XML.

mod chart;
mod junit;
mod page;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde_json::json;

use crate::outcome::Outcome;

/// The file name of the HTML report.
const PAGE_FILE: &str = "index.html";

/// Writes `report.json`, `junit.xml` and `index.html` to a directory, and returns the path of `index.html`. `took` is
/// the duration of the whole suite.
pub(crate) fn write(dir: &Path, outcomes: &[Outcome], took: Duration) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    let json = json!({ "took_s": took.as_secs_f64(), "scenarios": outcomes });
    let json = serde_json::to_string_pretty(&json).context("writing the report")?;
    let files = [
        ("report.json", json + "\n"),
        ("junit.xml", junit::write(outcomes, took)),
        (PAGE_FILE, page::write(outcomes, took)),
    ];
    for (name, text) in files {
        let file = dir.join(name);
        std::fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
    }
    let page = dir.join(PAGE_FILE);
    page.canonicalize()
        .with_context(|| format!("finding {}", page.display()))
}

/// Escapes text for XML and HTML.
fn escape(text: &str) -> String {
    text.chars()
        .map(|sign| match sign {
            '&' => "&amp;".to_owned(),
            '<' => "&lt;".to_owned(),
            '>' => "&gt;".to_owned(),
            '"' => "&quot;".to_owned(),
            // Neither format allows other control characters.
            sign if sign.is_control() && !"\n\t".contains(sign) => " ".to_owned(),
            sign => sign.to_string(),
        })
        .collect()
}
