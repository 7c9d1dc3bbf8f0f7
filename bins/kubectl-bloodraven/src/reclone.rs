//! `reclone`: requests that a site's data be replaced. The topology manager validates the request again against the
//! live servers.

use bloodraven_failover::repair::reclone::{RequestDecision, evaluate_request};
use bloodraven_types::RecloneRequest;
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::reclone::RecloneRequestError;

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::Reclone;
use crate::exit;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;

/// Writes the annotation unless the group's status rules out the reclone.
pub(crate) async fn run(server: &Server, options: &Reclone) -> anyhow::Result<u8> {
    let request = match build_request(options) {
        Ok(request) => request,
        Err(problem) => {
            eprintln!("{problem}");
            return Ok(exit::USAGE);
        }
    };
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&options.group).await?;
        match evaluate_request(&group, &request, "") {
            RequestDecision::Begin | RequestDecision::Wait(_) => {}
            RequestDecision::InProgress => {
                println!("site {} is already being recloned", request.site);
                return Ok(exit::SUCCESS);
            }
            RequestDecision::Refuse(why) => {
                eprintln!("not requested: {why}");
                return Ok(exit::NOT_STARTED);
            }
        }
        let waiting = group
            .annotation(RECLONE_SITE)
            .and_then(|value| RecloneRequest::parse(value).ok());
        if let Some(other) = waiting.filter(|other| other.site != request.site) {
            eprintln!(
                "not requested: a request for site {} is waiting; retry when that reclone has started",
                other.site
            );
            return Ok(exit::NOT_STARTED);
        }
        if server
            .annotate(&group, RECLONE_SITE, Some(&request.to_string()))
            .await?
            == WriteOutcome::Done
        {
            println!(
                "requested a reclone of site {} of {}; follow it with: kubectl bloodraven status {}",
                request.site, group.key, group.key.name
            );
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("not requested: {CONFLICT_MESSAGE}");
    Ok(exit::UNAVAILABLE)
}

/// Builds the request by parsing it with the annotation's grammar, so that an invalid value is never written.
fn build_request(options: &Reclone) -> Result<RecloneRequest, RecloneRequestError> {
    let consent = match &options.gtid_prefix {
        Some(prefix) => format!("gtidPrefix={prefix}"),
        None => format!("confirm={}", options.group),
    };
    RecloneRequest::parse(&format!("{}:{consent}", options.site))
}
