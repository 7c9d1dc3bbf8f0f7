//! What is compared between the source and a site.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query::Row;
use bloodraven_prerequisites::Table;

use super::variables;

/// Between them, America, Europe and the southern hemisphere change to summer time and back.
const SAMPLE_DAYS: [&str; 4] = ["2025-01-01", "2025-03-20", "2025-07-01", "2025-10-30"];

/// The settings and abilities of one server.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerFacts {
    pub(super) variables: BTreeMap<String, String>,
    /// The active authentication plugins.
    pub(super) plugins: BTreeSet<String>,
    /// The offsets of its default time zone from UTC on the sample days, in minutes.
    pub(super) offsets: Vec<i32>,
    /// The same for the time zone of its host.
    pub(super) system_offsets: Vec<i32>,
    pub(super) has_time_zones: bool,
    pub(super) has_keyring: bool,
}

impl ServerFacts {
    /// The statements for [`Self::parse`], which need no privilege.
    pub(crate) fn query() -> String {
        let offsets = |zone: &str| {
            let offset = |day| format!("TIMESTAMPDIFF(MINUTE, '{day}', CONVERT_TZ('{day}', '+00:00', {zone}))");
            format!("CONCAT_WS(',', {})", SAMPLE_DAYS.map(offset).join(", "))
        };
        format!(
            "SET sql_select_limit = 18446744073709551615; SHOW GLOBAL VARIABLES; \
             SELECT plugin_name AS name, plugin_type AS kind FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'; \
             SELECT {} AS offsets, {} AS system_offsets, CONVERT_TZ('2025-01-01', '+00:00', 'Europe/Paris') IS NOT NULL AS has_time_zones, \
             @@GLOBAL.default_table_encryption OR @@GLOBAL.innodb_redo_log_encrypt AS encrypts",
            offsets("@@GLOBAL.time_zone"),
            offsets("'SYSTEM'")
        )
    }

    /// `None` if a result is missing.
    pub(crate) fn parse(results: &[Table]) -> Option<Self> {
        let results = Vec::from_iter(results.iter().map(|rows| Vec::from_iter(rows.iter().cloned().map(Row))));
        let [_, variables, plugins, rest] = results.as_slice() else {
            return None;
        };
        let rest = rest.first()?;
        let variable = |row: &Row| (row.text("variable_name").to_lowercase(), row.text("value").to_owned());
        let of_kind = |kind| plugins.iter().filter(move |row| row.text("kind") == kind);
        let offsets = |column| {
            rest.text(column)
                .split(',')
                .filter_map(|offset| offset.parse().ok())
                .collect()
        };
        Some(Self {
            variables: variables.iter().map(variable).collect(),
            plugins: of_kind("AUTHENTICATION")
                .map(|row| row.text("name").to_owned())
                .collect(),
            offsets: offsets("offsets"),
            system_offsets: offsets("system_offsets"),
            has_time_zones: rest.text("has_time_zones") == "1",
            has_keyring: rest.text("encrypts") == "1" || of_kind("KEYRING").next().is_some(),
        })
    }

    pub(crate) async fn read(session: &mut Administrator) -> anyhow::Result<Self> {
        Self::parse(&session.query(&Self::query()).await?).context("the server did not return its settings")
    }

    /// A server of the chart without any values.
    pub(crate) fn of_chart() -> Self {
        let mut variables = variables::defaults();
        variables.insert("skip_name_resolve".to_owned(), "ON".to_owned());
        Self {
            variables,
            plugins: ["caching_sha2_password", "sha256_password"].map(str::to_owned).into(),
            offsets: vec![0; SAMPLE_DAYS.len()],
            system_offsets: vec![0; SAMPLE_DAYS.len()],
            has_time_zones: true,
            has_keyring: false,
        }
    }

    pub(crate) fn set_version(&mut self, version: &str) {
        self.variables.insert("version".to_owned(), version.to_owned());
    }

    /// A variable's value, which is empty if the server lacks it.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }
}
