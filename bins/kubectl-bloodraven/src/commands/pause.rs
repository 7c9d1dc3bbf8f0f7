//! `pause`, `resume` and `accept-data`: manual maintenance of one site.

use bloodraven_types::SiteName;
use clap::Args;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::Attempt;
use crate::operations::site_change::Plan;
use crate::output::exit;
use crate::values::parse_group;

/// `pause`, `resume` and `accept-data`.
#[derive(Debug, Args)]
pub(crate) struct OneSite {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
}

/// Plans the change on the current object and writes it over exactly that version.
pub(crate) async fn run(server: &ApiServer, options: &OneSite, plan: Plan) -> anyhow::Result<u8> {
    let site = SiteName::new(&options.site);
    server
        .update_group(&options.group, async |group| {
            let change = match plan(&group, &site) {
                Ok(change) => change,
                Err(problem) => {
                    eprintln!("nothing was changed: {problem}");
                    return Ok(Attempt::Done(exit::NOT_STARTED));
                }
            };
            if change.write(server, &group).await? == WriteOutcome::Done {
                println!("{}", change.report);
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            Ok(Attempt::Conflict)
        })
        .await
}
