//! The formats that `--output` selects.

use anyhow::Context as _;
use clap::ValueEnum;
use serde_json::Value;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table.
    Table,
    /// Table with additional columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

impl Output {
    /// Formats a value as YAML if that was selected, and otherwise as JSON.
    pub(crate) fn serialize(self, value: &Value) -> anyhow::Result<String> {
        if self == Self::Yaml {
            return serde_saphyr::to_string(value).context("writing YAML");
        }
        Ok(format!(
            "{}\n",
            serde_json::to_string_pretty(value).context("writing JSON")?
        ))
    }
}
