//! Reports prepared XA transactions on a former primary to administrators, because a fence cannot block their
//! `XA COMMIT` (X-FEN-04).

use std::time::Duration;

use bloodraven_group::names::format_name_list;
use bloodraven_ports::{DatabaseSession, GroupStore, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{EventReason, Group, SiteName};

use crate::common::step_context::StepContext;
use crate::common::time::timeout;

/// The ids of the XA transactions prepared on a site. Empty if the site does not respond within `limit`, or the account
/// may not list them.
pub(crate) async fn list_on_site<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    limit: Duration,
) -> Vec<String> {
    let query = async {
        let mut session = ctx
            .sessions
            .take_verified(&ServerAddress::administrative(group, site))
            .await
            .ok()?;
        let prepared = session.list_prepared_xa().await.ok()?;
        ctx.sessions.put(session);
        prepared
    };
    timeout(&ctx.clock, limit, query).await.flatten().unwrap_or_default()
}

/// Logs and emits an Event for the prepared XA transactions that a failover leaves behind.
pub(crate) async fn report_left_behind<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteName, ids: &[String]) {
    if ids.is_empty() {
        return;
    }
    let message = format!(
        "XA transactions are prepared on the former primary \"{site}\", and a fence cannot block their XA COMMIT there: {}; have their coordinator resolve \
         them on the writable site, because a commit on a fenced site reaches no other site",
        format_name_list(ids)
    );
    tracing::warn!(group = %group.key, %site, prepared = ids.len(), "failover left prepared XA transactions on the former primary");
    ctx.store
        .emit_event(group, EventReason::DataLossDetected, &message)
        .await;
}
