//! `reclone`: requests that a site's data be replaced. The topology manager validates the request again against the
//! live servers.

use bloodraven_failover::repair::reclone::{Asked, judge};
use bloodraven_types::RecloneRequest;
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::reclone::RecloneRequestError;

use crate::api::{Server, Written};
use crate::args::Reclone;
use crate::exit;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const ATTEMPTS: u32 = 10;

/// Writes the annotation unless the group's status rules out the reclone.
pub(crate) async fn run(server: &Server, options: &Reclone) -> anyhow::Result<u8> {
    let request = match compose(options) {
        Ok(request) => request,
        Err(problem) => {
            eprintln!("{problem}");
            return Ok(exit::USAGE);
        }
    };
    for _ in 0..ATTEMPTS {
        let group = server.group(&options.group).await?;
        match judge(&group, &request, "") {
            Asked::Begin | Asked::Wait(_) => {}
            Asked::UnderWay => {
                println!("site {} is already being recloned", request.site);
                return Ok(exit::SUCCESS);
            }
            Asked::Refuse(why) => {
                eprintln!("not requested: {why}");
                return Ok(exit::NOT_STARTED);
            }
        }
        if server
            .annotate(&group, RECLONE_SITE, Some(&request.to_string()))
            .await?
            == Written::Done
        {
            println!(
                "requested a reclone of site {} of {}; follow it with: kubectl bloodraven status {}",
                request.site, group.key, group.key.name
            );
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("not requested: the group kept changing; try again");
    Ok(exit::UNAVAILABLE)
}

/// Builds the request by parsing it with the annotation's grammar, so that an invalid value is never written.
fn compose(options: &Reclone) -> Result<RecloneRequest, RecloneRequestError> {
    let consent = match &options.gtid_prefix {
        Some(prefix) => format!("gtidPrefix={prefix}"),
        None => format!("confirm={}", options.group),
    };
    RecloneRequest::parse(&format!("{}:{consent}", options.site))
}
