//! Finds out whether `init_connect` would keep acknowledgers from logging in to a candidate after its promotion.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_failover::fitness::rules::has_writing_init_connect;
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, SiteRole};

use super::preflight::INIT_CONNECT_FAILED;
use crate::common::step_context::StepContext;

/// Each failed login adds a line to the server's error log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The last login to one site. The controllers cannot read whether the account has the privilege that skips
/// `init_connect`, but a write fails on a replica.
#[derive(Default)]
pub(super) struct LoginCheck {
    writes: bool,
    due: Duration,
}

impl LoginCheck {
    /// Adds the result to the site's settings.
    pub(super) async fn apply<D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &StepContext<D, S, C>,
        group: &Group,
        site: &SiteSpec,
        settings: &mut ServerSettings,
    ) {
        let is_at_risk = site.role == SiteRole::PrimaryCandidate
            && durability::wait_count(&group.spec).is_some()
            && has_writing_init_connect(settings)
            && settings.variables.get("read_only").is_some_and(|value| value == "ON");
        if is_at_risk && ctx.clock.monotonic() >= self.due {
            let login = ctx
                .sessions
                .try_replication_login(&ServerAddress::client(group, site))
                .await;
            self.writes = matches!(
                login,
                Err(DatabaseError::Refused {
                    code: INIT_CONNECT_FAILED,
                    ..
                })
            );
            self.due = ctx.clock.monotonic() + REPEAT_INTERVAL;
        }
        settings.replication_login_writes = is_at_risk && self.writes;
    }
}
