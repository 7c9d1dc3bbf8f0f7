//! `reclone`: requests that a site's data be replaced. The topology manager validates the request again against the
//! live servers.

use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::plugin;
use clap::{ArgGroup, Args};

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::reclone::{build_request, is_needed};
use crate::cluster::update::Attempt;
use crate::output::exit;
use crate::values::parse_group;

/// `reclone`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("consent").required(true).args(["gtid_prefix", "cold"])))]
pub(crate) struct Reclone {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site whose data is replaced.
    pub(crate) site: String,
    /// The first 8 or more characters of the site's `divergentGtid`. Confirms that these errant transactions are
    /// discarded.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) gtid_prefix: Option<String>,
    /// Confirm that the site has no errant transactions, so no data is lost.
    #[arg(long)]
    pub(crate) cold: bool,
}

/// Writes the annotation unless the group's status rules out the reclone.
pub(crate) async fn run(server: &ApiServer, options: &Reclone) -> anyhow::Result<u8> {
    let request = match build_request(&options.group, &options.site, options.gtid_prefix.as_deref()) {
        Ok(request) => request,
        Err(problem) => {
            eprintln!("{problem}");
            return Ok(exit::USAGE);
        }
    };
    server
        .update_group(&options.group, async |group| {
            match is_needed(&group, &request) {
                Ok(true) => {}
                Ok(false) => {
                    println!("site {} is already being recloned", request.site);
                    return Ok(Attempt::Done(exit::SUCCESS));
                }
                Err(problem) => {
                    eprintln!("not requested: {problem}");
                    return Ok(Attempt::Done(exit::NOT_STARTED));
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
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            Ok(Attempt::Conflict)
        })
        .await
}
