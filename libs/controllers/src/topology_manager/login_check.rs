//! Finds out whether acknowledgers could log in to a candidate after its promotion. Their present connections say nothing
//! about that: they outlast a lock of the account and the expiry of its password.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_failover::fitness::rules::has_writing_init_connect;
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, SiteRole};

use super::preflight::INIT_CONNECT_FAILED;
use crate::common::step_context::StepContext;

/// Each failed login adds a line to the server's error log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
/// The errors for a locked account, an expired password, and an `init_connect` that fails. One that fails only because it
/// writes would, after the promotion, wait for the acknowledgement of the replica that is logging in. Other errors prove
/// nothing, since the account may be limited to the replicas' hosts.
const UNUSABLE_ACCOUNT_ERRORS: [u16; 4] = [3118, 1820, 1862, INIT_CONNECT_FAILED];
const ACCESS_DENIED: u16 = 1045;

/// Whether a login error shows that no replica could log in.
pub(super) fn is_account_unusable(error: &DatabaseError) -> bool {
    matches!(error, DatabaseError::Refused { code, .. } if UNUSABLE_ACCOUNT_ERRORS.contains(code))
}

/// The last login to one site. The controllers cannot read whether the account has the privilege that skips
/// `init_connect`, but a write fails on a replica.
#[derive(Default)]
pub(super) struct LoginCheck {
    error: Option<DatabaseError>,
    due: Duration,
    /// Whether `init_connect` looked as if it writes. A change is checked at once.
    may_write: bool,
}

impl LoginCheck {
    /// Adds the result to the site's settings, and returns why the account is unusable, if it is.
    pub(super) async fn apply<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        site: &SiteSpec,
        settings: &mut ServerSettings,
    ) -> Option<String> {
        let is_successor = site.role == SiteRole::PrimaryCandidate
            && durability::wait_count(&group.spec).is_some()
            && settings.variables.get("read_only").is_some_and(|value| value == "ON");
        if !is_successor {
            *self = Self::default();
            return None;
        }
        let may_write = has_writing_init_connect(settings);
        // Repeating a wrong password could lock the account (FAILED_LOGIN_ATTEMPTS).
        let is_worthwhile = may_write || !self.has_failed_with(ACCESS_DENIED);
        let has_changed = std::mem::replace(&mut self.may_write, may_write) != may_write;
        if is_worthwhile && (has_changed || ctx.clock.monotonic() >= self.due) {
            let address = ServerAddress::client(group, site);
            self.error = ctx.sessions.ping_as_replica(&address).await.err();
            self.due = ctx.clock.monotonic() + REPEAT_INTERVAL;
        }
        settings.replication_login_writes = may_write && self.has_failed_with(INIT_CONNECT_FAILED);
        self.error
            .as_ref()
            .filter(|error| is_account_unusable(error))
            .map(ToString::to_string)
    }

    fn has_failed_with(&self, expected: u16) -> bool {
        matches!(self.error, Some(DatabaseError::Refused { code, .. }) if code == expected)
    }
}
