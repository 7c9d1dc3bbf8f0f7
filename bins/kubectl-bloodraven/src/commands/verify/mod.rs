//! `verify`: compares the schemas and rows of the replicas with the primary's.
//!
//! ```text
//! each schema ─► definitions ─► each table ─► chunks ─► checksums differ? ─► find the row ─► report, mark the site
//! ```

mod report;
mod rows;
mod schema;
mod session;
mod table;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bloodraven_group::fitness::{self};
use bloodraven_group::standby;
use bloodraven_mysql_admin::table::ROW_ESTIMATES;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::sql::result::Row;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteRole};
use clap::Args;

use self::report::Report;
use self::rows::Primary;
use self::schema::Object;
use self::session::{Session, is_retryable, text};
use self::table::{Range, TablePlan};
use crate::cluster::api::ApiServer;
use crate::output::exit;
use crate::servers::args::Access;
use crate::servers::login::{NO_ACCOUNT, open_login};
use crate::servers::passwords;
use crate::servers::route::{Forwarding, check_addresses};
use crate::values::{parse_duration, parse_group};

/// The chunks grow or shrink to take about this long, which bounds how long DDL waits for one.
const CHUNK_TIME: Duration = Duration::from_millis(250);
const MIN_CHUNK_ROWS: u64 = 1_000;
const CHUNK_ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// `verify`.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Compare only this schema or table. Can be repeated. Default: all but the system schemas.
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    pub(crate) only: Vec<String>,
    /// Leave out this schema or table. Can be repeated.
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    pub(crate) ignore: Vec<String>,
    /// Share of the time in which one query runs on each server, 1 to 100.
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) load: u32,
    /// Maximum time for a replica to catch up. The comparison then continues without it.
    #[arg(long, value_parser = parse_duration, default_value = "5m", value_name = "DURATION")]
    pub(crate) max_lag_wait: Duration,
    /// Only print the differences, and mark no site as unfit.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) access: Access,
}

struct Comparison<'a> {
    options: &'a Verify,
    primary: Primary,
    replicas: Vec<Session>,
    report: Report<'a>,
}

/// Runs the comparison and prints its findings.
pub(crate) async fn run(server: &ApiServer, options: &Verify) -> anyhow::Result<u8> {
    let (group, access) = (server.group(&options.group).await?, &options.access);
    let primary = group.status.active_site.as_ref().and_then(|site| group.site(site));
    let primary = primary.with_context(|| format!("{} has no primary to compare with", group.key))?;
    check_addresses(&group, access)?;
    let given = passwords::administrator_credentials(server, &group, access).await?;
    let mut logins = BTreeMap::new();
    for site in &group.spec.sites {
        let login = open_login(server, &group, access, given.as_ref(), site, Forwarding::IfUnreachable).await;
        if site.name == primary.name && matches!(login, Ok(None)) {
            return Ok(exit::report_error(exit::USAGE, NO_ACCOUNT));
        }
        logins.insert(&site.name, login.and_then(|login| login.context(NO_ACCOUNT)));
    }
    let open = async |site: &SiteSpec| {
        let login = logins.get(&site.name).context("a site has no route")?;
        let (route, target) = login.as_ref().map_err(|error| anyhow!("{error:#}"))?;
        let uuid = fitness::status_of(&group, &site.name).and_then(|status| status.server_uuid);
        let uuid = uuid.with_context(|| format!("the controllers have not reached site {}", site.name))?;
        let mut session = Session::new(site.name.clone(), uuid, target.clone());
        let schemas = schema::list_schemas(&mut session).await;
        let schemas = schemas.map_err(|error| route.forwarding_failure().map_or(error, anyhow::Error::msg))?;
        anyhow::Ok((session, schemas))
    };
    let ((mut reader, mut schemas), (locker, _)) = (open(primary).await?, open(primary).await?);
    if let Some(pattern) = find_unknown(&mut reader, &schemas, &options.only).await? {
        return Ok(exit::report_error(
            exit::USAGE,
            &format!("--only {pattern}: the primary has no such schema or table"),
        ));
    }
    let estimates = estimate_rows(&mut reader, &schemas, options).await;
    let mut comparison = Comparison {
        options,
        primary: Primary {
            is_head: standby::is_standby(&group),
            reader,
            locker,
            load: options.load,
            max_lag_wait: options.max_lag_wait,
        },
        replicas: Vec::new(),
        report: Report::new(server, &group, options.dry_run, &estimates),
    };
    for site in group.spec.sites.iter().filter(|site| site.name != primary.name) {
        if let Some(reason) = reason_to_skip(&group, site) {
            println!("SKIPPED       {}: {reason}", site.name);
            continue;
        }
        let is_replicating = fitness::status_of(&group, &site.name).is_some_and(|status| status.replicating);
        let opened = if is_replicating {
            open(site).await
        } else {
            Err(anyhow!("it is not replicating"))
        };
        match opened {
            Ok((session, own)) => {
                comparison.replicas.push(session);
                schemas.extend(own);
            }
            Err(error) => comparison.report.add_gap(&site.name, &error),
        }
    }
    for schema in schemas.iter().filter(|schema| !options.ignore.contains(schema)) {
        if options.only.is_empty() || options.only.iter().any(|pattern| pattern.starts_with(schema)) {
            comparison.compare_schema(schema).await?;
        }
    }
    let compared: Vec<&str> = comparison
        .replicas
        .iter()
        .map(|replica| replica.site.as_str())
        .collect();
    let code = comparison.report.finish(&compared);
    let was_compared = |site: &SiteSpec| site.name == primary.name || compared.contains(&site.name.as_str());
    let covers_candidates = group
        .spec
        .sites
        .iter()
        .all(|site| site.role != SiteRole::PrimaryCandidate || was_compared(site));
    if code == exit::SUCCESS && covers_candidates && options.only.is_empty() && options.ignore.is_empty() {
        for site in group.spec.sites.iter().filter(|site| was_compared(site)) {
            comparison.report.clear_unlogged_writes(&site.name).await?;
        }
    }
    Ok(code)
}

/// Why a site is not meant to have the primary's current data.
fn reason_to_skip(group: &Group, site: &SiteSpec) -> Option<&'static str> {
    let status = fitness::status_of(group, &site.name)?;
    if fitness::is_paused(group, &site.name) {
        Some("it is paused")
    } else if status.source_delay_seconds > 0 {
        Some("it is a delayed replica")
    } else {
        let is_filtered =
            site.role == SiteRole::ReadOnly && fitness::has_problem(&status.problems, ProblemCode::ReplicationFilter);
        is_filtered.then_some("it has a replication filter")
    }
}

fn matches(pattern: &str, object: &Object) -> bool {
    pattern == object.schema || pattern == format!("{}.{}", object.schema, object.name)
}

/// A pattern that matches nothing, and would so pass as equal.
async fn find_unknown<'a>(
    primary: &mut Session,
    schemas: &BTreeSet<String>,
    patterns: &'a [String],
) -> anyhow::Result<Option<&'a String>> {
    let mut unknown = Vec::from_iter(patterns);
    for schema in schemas
        .iter()
        .filter(|schema| patterns.iter().any(|pattern| pattern.starts_with(*schema)))
    {
        let objects = schema::read_objects(primary, schema).await?;
        unknown.retain(|pattern| !objects.keys().any(|object| matches(pattern, object)));
    }
    Ok(unknown.pop())
}

/// The rows of each selected table. They are only for the time left, so an error is ignored.
async fn estimate_rows(primary: &mut Session, schemas: &BTreeSet<String>, options: &Verify) -> Vec<u64> {
    let estimate = |row: &Row| {
        let table = Object {
            schema: text(row, "schema_name").to_owned(),
            name: text(row, "table_name").to_owned(),
            kind: "table".to_owned(),
        };
        let is_compared = schemas.contains(&table.schema) && options.selects(&table);
        text(row, "estimate").parse().ok().filter(|_| is_compared)
    };
    let rows = primary.query(ROW_ESTIMATES).await.unwrap_or_default();
    rows.iter().filter_map(estimate).collect()
}

impl Verify {
    fn selects(&self, object: &Object) -> bool {
        let is_in = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, object));
        (self.only.is_empty() || is_in(&self.only)) && !is_in(&self.ignore)
    }
}

impl Comparison<'_> {
    async fn compare_schema(&mut self, schema: &str) -> anyhow::Result<()> {
        let mut differing = BTreeSet::new();
        for mut replica in std::mem::take(&mut self.replicas) {
            let found = schema::compare(
                &mut self.primary.reader,
                &mut replica,
                schema,
                self.options.max_lag_wait,
            )
            .await;
            self.primary.reader.check_is_primary(self.primary.is_head).await?;
            match found {
                Ok(mut found) => {
                    found.retain(|object, _| self.options.selects(object));
                    for (object, how) in found {
                        self.report.add_difference(&replica.site, &object, how).await?;
                        differing.insert((replica.site.clone(), object));
                    }
                    self.replicas.push(replica);
                }
                Err(error) => self
                    .report
                    .add_gap(format_args!("{}, from schema {schema} on", replica.site), &error),
            }
        }
        let mut seen = BTreeSet::new();
        // The second listing has the tables that were renamed before their turn.
        for _ in 0..2 {
            for table in schema::read_objects(&mut self.primary.reader, schema)
                .await?
                .into_keys()
            {
                if table.kind == "table" && self.options.selects(&table) && seen.insert(table.name.clone()) {
                    let sites = self.replicas.iter().map(|replica| replica.site.clone());
                    let sites = sites.filter(|site| !differing.contains(&(site.clone(), table.clone())));
                    self.compare_table(&table, sites.collect()).await?;
                }
            }
        }
        Ok(())
    }

    /// Compares a table until each of `sites` has differed or failed.
    async fn compare_table(&mut self, table: &Object, mut sites: BTreeSet<SiteName>) -> anyhow::Result<()> {
        let Some(mut plan) = TablePlan::read(&mut self.primary.reader, &table.schema, &table.name).await? else {
            return Ok(());
        };
        let (mut cursor, mut attempts) = (Cursor::default(), 1);
        while let Some(range) = cursor.rest.clone() {
            self.drop_lagging_replicas(table).await?;
            sites.retain(|site| self.replicas.iter().any(|replica| replica.site == *site));
            if sites.is_empty() {
                break;
            }
            match self
                .compare_chunk(table, &plan, range, cursor.rows, &mut sites, attempts < CHUNK_ATTEMPTS)
                .await
            {
                Ok(next) => (cursor, attempts) = (next, 1),
                Err(error) if !is_retryable(&error) => return Err(error),
                Err(error) if attempts == CHUNK_ATTEMPTS => {
                    self.report.add_gap(table, &error);
                    break;
                }
                Err(_) => {
                    attempts += 1;
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    let Some(current) = TablePlan::read(&mut self.primary.reader, &table.schema, &table.name).await?
                    else {
                        return Ok(());
                    };
                    if !current.has_key_of(&plan) {
                        cursor = Cursor::default();
                    }
                    plan = current;
                }
            }
        }
        self.report.add_table();
        Ok(())
    }

    /// Waiting for the replicas also slows the comparison down when they are busy.
    async fn drop_lagging_replicas(&mut self, table: &Object) -> anyhow::Result<()> {
        self.primary.reader.check_is_primary(self.primary.is_head).await?;
        for mut replica in std::mem::take(&mut self.replicas) {
            let mut outcome = self.primary.wait_for(&mut replica).await;
            // The connection may have been closed while it was idle.
            if outcome.as_ref().is_err_and(is_retryable) {
                outcome = self.primary.wait_for(&mut replica).await;
            }
            match outcome {
                Ok(()) => self.replicas.push(replica),
                Err(error) => self
                    .report
                    .add_gap(format_args!("{}, from {table} on", replica.site), &error),
            }
        }
        Ok(())
    }

    async fn compare_chunk(
        &mut self,
        table: &Object,
        plan: &TablePlan,
        range: Range,
        rows: u64,
        sites: &mut BTreeSet<SiteName>,
        may_retry: bool,
    ) -> anyhow::Result<Cursor> {
        let (chunk, rest) = plan.split(&mut self.primary.reader, range, rows).await?;
        let mut replicas: Vec<&mut Session> = self
            .replicas
            .iter_mut()
            .filter(|replica| sites.contains(&replica.site))
            .collect();
        let (own, others, elapsed) = self.primary.compare(&mut replicas, plan, &chunk, false).await?;
        for (replica, other) in replicas.into_iter().zip(others) {
            let difference = match other {
                Ok(other) if other == own => continue,
                Ok(_) => {
                    self.primary
                        .find_difference(replica, plan, chunk.clone(), own.count)
                        .await
                }
                Err(error) => Err(error),
            };
            match difference {
                Ok(None) => continue,
                Ok(Some(how)) => self.report.add_difference(&replica.site, table, &how).await?,
                Err(error) if may_retry && is_retryable(&error) => return Err(error),
                Err(error) => self.report.add_gap(format_args!("{}: {table}", replica.site), &error),
            }
            sites.remove(&replica.site);
        }
        self.report.add_rows(table, own.count);
        let rows = if elapsed < CHUNK_TIME {
            rows * 2
        } else {
            MIN_CHUNK_ROWS.max(rows / 4 * 3)
        };
        Ok(Cursor { rest, rows })
    }
}

/// The part of a table that remains, and the size of its next chunk.
struct Cursor {
    rest: Option<Range>,
    rows: u64,
}

impl Default for Cursor {
    fn default() -> Self {
        Self {
            rest: Some(Range::default()),
            rows: MIN_CHUNK_ROWS,
        }
    }
}
