//! Keeps a copy of the problems with the sites' data outside the group's object, and reads it for a new one.

use std::time::Duration;

use bloodraven_health::fitness::data_problems::{is_unseen, select};
use bloodraven_ports::{Clock, GroupStore, Ports, StoreError};
use bloodraven_types::data_problems::DataProblems;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, GroupKey};

use crate::common::step_context::StepContext;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const TOO_MANY_REQUESTS: u16 = 429;

/// The problems of the sites that the status does not know. Waits for the API server, without which no failover begins.
pub(super) async fn load<P: Ports>(ctx: &StepContext<P>, group: &Group) -> DataProblems {
    let sites = &group.status.sites;
    if !group.spec.sites.iter().any(|site| is_unseen(sites, &site.name)) {
        return DataProblems::new();
    }
    loop {
        match read_unseen(ctx, &group.key, sites).await {
            Ok(problems) => return problems,
            Err(
                StoreError::Ambiguous { .. }
                | StoreError::Refused {
                    code: TOO_MANY_REQUESTS,
                    ..
                },
            ) => ctx.clock.sleep(RETRY_INTERVAL).await,
            Err(error) => {
                tracing::warn!(group = %group.key, %error, "cannot read the copy of the problems with the sites' data");
                return DataProblems::new();
            }
        }
    }
}

/// Updates the copy if the problems differ from `saved`. After a failure, the next call tries again.
pub(super) async fn save<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: &[SiteStatus],
    saved: &mut Option<DataProblems>,
) {
    let (key, current) = (&group.key, select(group, sites));
    // An earlier process may have saved the problems of a standby, and stopped at its cutover.
    let is_unknown = saved.is_none() && group.status.source.is_some();
    if !is_unknown && saved.as_ref().map_or(current.is_empty(), |saved| *saved == current) {
        return;
    }
    let write = async {
        let mut all = read_unseen(ctx, key, sites).await?;
        all.extend(current.clone());
        ctx.store.write_data_problems(key, &all).await
    };
    match Box::pin(write).await {
        Ok(()) => *saved = Some(current),
        Err(error) => tracing::warn!(group = %key, %error, "cannot save a copy of the problems with the sites' data"),
    }
}

async fn read_unseen<P: Ports>(
    ctx: &StepContext<P>,
    key: &GroupKey,
    sites: &[SiteStatus],
) -> Result<DataProblems, StoreError> {
    let mut problems = ctx.store.read_data_problems(key).await?;
    problems.retain(|site, _| is_unseen(sites, site));
    Ok(problems)
}
