//! `reclone`: requests that a site's data be replaced. The topology manager validates the request again against the
//! live servers.

use anyhow::bail;
use bloodraven_failover::repair::reclone::{RequestDecision, evaluate_request};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::reclone::RecloneRequestError;
use bloodraven_types::{Group, RecloneRequest, plugin};

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::Reclone;
use crate::exit;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;
const SERVER_UUID_LENGTH: usize = 36;

/// Writes the annotation unless the group's status rules out the reclone.
pub(crate) async fn run(server: &Server, options: &Reclone) -> anyhow::Result<u8> {
    let request = match build_request(&options.group, &options.site, options.gtid_prefix.as_deref()) {
        Ok(request) => request,
        Err(problem) => {
            eprintln!("{problem}");
            return Ok(exit::USAGE);
        }
    };
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&options.group).await?;
        match is_needed(&group, &request) {
            Ok(true) => {}
            Ok(false) => {
                println!("site {} is already being recloned", request.site);
                return Ok(exit::SUCCESS);
            }
            Err(problem) => {
                eprintln!("not requested: {problem}");
                return Ok(exit::NOT_STARTED);
            }
        }
        if server
            .annotate(&group, RECLONE_SITE, Some(&request.to_string()))
            .await?
            == WriteOutcome::Done
        {
            println!(
                "requested a reclone of site {} of {}; follow it with: {}",
                request.site,
                group.key,
                plugin!(group.key, "status")
            );
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("not requested: {CONFLICT_MESSAGE}");
    Ok(exit::UNAVAILABLE)
}

/// Whether the request must be written: not if that reclone is in progress. Fails if the status rules it out.
pub(crate) fn is_needed(group: &Group, request: &RecloneRequest) -> anyhow::Result<bool> {
    match evaluate_request(group, request, "") {
        RequestDecision::Begin | RequestDecision::Wait(_) => {}
        RequestDecision::InProgress => return Ok(false),
        RequestDecision::Refuse(why) => bail!(why),
    }
    let waiting = group
        .annotation(RECLONE_SITE)
        .and_then(|value| RecloneRequest::parse(value).ok());
    if let Some(other) = waiting.filter(|other| other.site != request.site) {
        bail!(
            "a request for site {} is waiting; retry when that reclone has started",
            other.site
        );
    }
    Ok(true)
}

/// The part of a site's errant GTID set that confirms a reclone.
pub(crate) fn gtid_prefix(set: &str) -> &str {
    set.get(..SERVER_UUID_LENGTH).unwrap_or(set)
}

/// Builds the request by parsing it with the annotation's grammar, so that an invalid value is never written.
pub(crate) fn build_request(
    group: &str,
    site: &str,
    gtid_prefix: Option<&str>,
) -> Result<RecloneRequest, RecloneRequestError> {
    let consent = gtid_prefix.map_or_else(|| format!("confirm={group}"), |prefix| format!("gtidPrefix={prefix}"));
    RecloneRequest::parse(&format!("{site}:{consent}"))
}
