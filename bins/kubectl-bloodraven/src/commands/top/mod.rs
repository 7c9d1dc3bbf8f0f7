//! `top`: shows the expensive statements, lock waits and connections of every site.

mod activity;
mod report;
mod statements;

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bloodraven_group::primary;
use bloodraven_types::group::SiteSpec;
use clap::Args;
use futures::future::join_all;

use crate::cluster::api::ApiServer;
use crate::output::exit::{self, report_error};
use crate::servers::args::Access;
use crate::servers::connections::target;
use crate::servers::passwords::{self, Credentials};
use crate::servers::route::{Route, check_addresses, open_routes};
use crate::values::{parse_duration, parse_group};

/// The time that a site gets in addition to the interval.
const SITE_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer pause could lose a forwarded port.
const MAX_INTERVAL: Duration = Duration::from_secs(45);
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// `top`.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// How long to measure, from 100ms to 45s.
    #[arg(long, value_parser = parse_interval, default_value = "2s")]
    pub(crate) interval: Duration,
    /// Maximum number of rows in each table.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) limit: u16,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// Measures all sites at once, and prints the primary first.
pub(crate) async fn run(server: &ApiServer, options: &Top) -> anyhow::Result<u8> {
    let (group, access) = (server.group(&options.group).await?, &options.access);
    if let Err(error) = check_addresses(&group, access) {
        return Ok(report_error(exit::USAGE, &format!("{error:#}")));
    }
    let given = passwords::administrator_credentials(server, &group, access).await?;
    let Some(login) = passwords::given_or_controllers(server, &group, access, given.as_ref()).await? else {
        let problem = "the group has no Secret with an account of its own; pass --user or --secret for one with PROCESS, and \
                       SELECT on performance_schema";
        return Ok(report_error(exit::USAGE, problem));
    };
    let routes = open_routes(server, &group, access).await?;
    let is_primary = |site: &SiteSpec| primary::published(&group) == Some(&site.name);
    let mut sites = Vec::from_iter(&group.spec.sites);
    sites.sort_by_key(|site| !is_primary(site));
    let reports = join_all(sites.iter().map(async |site| {
        let route = routes.get(&site.name).context("it has no route")?;
        let limit = options.interval + SITE_TIMEOUT;
        let report = tokio::time::timeout(limit, report_site(site, route, &login, options)).await;
        report.unwrap_or_else(|_| Err(anyhow!("it did not respond within {limit:?}")))
    }));
    let (mut code, mut sections) = (exit::SUCCESS, Vec::new());
    for (site, report) in sites.iter().zip(reports.await) {
        let report = report.unwrap_or_else(|error| {
            code = exit::NOT_STARTED;
            format!("cannot be read: {error:#}\n")
        });
        let role = if is_primary(site) { " (primary)" } else { "" };
        sections.push(format!("{}{role}: {report}", site.name));
    }
    print!("{}", sections.join("\n"));
    Ok(code)
}

async fn report_site(site: &SiteSpec, route: &Route, login: &Credentials, options: &Top) -> anyhow::Result<String> {
    let connected = target(site, route, login).connect().await;
    let mut session = connected.map_err(|error| {
        route
            .forwarding_failure()
            .map_or_else(|| error.into(), anyhow::Error::msg)
    })?;
    let activity = activity::observe(&mut session, options.interval).await?;
    session.close().await;
    Ok(report::render(&activity, options.limit.into()))
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    let is_valid = (MIN_INTERVAL..=MAX_INTERVAL).contains(&interval);
    is_valid
        .then_some(interval)
        .ok_or_else(|| format!("must be from {MIN_INTERVAL:?} to {MAX_INTERVAL:?}"))
}
