//! Finds out whether the controllers could promote a candidate, and whether acknowledgers could then log in to it. Open
//! connections say nothing about that: they outlast a lock of the account, a new password and a revoked privilege.

use std::time::Duration;

use bloodraven_failover::checks::preflight::describe_missing_privileges;
use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_health::fitness::rules::has_writing_init_connect;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, SiteRole};

use crate::common::step_context::StepContext;
use crate::topology_manager::commands::preflight::INIT_CONNECT_FAILED;

/// Each failed login adds a line to the server's error log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
/// Each login with a wrong password counts towards the account's `FAILED_LOGIN_ATTEMPTS`.
const DENIED_REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// The errors for a locked account, an expired password, and an `init_connect` that fails. One that fails only because it
/// writes would, after the promotion, wait for the acknowledgement of the replica that is logging in.
const UNUSABLE_ACCOUNT_ERRORS: [u16; 4] = [3118, 1820, 1862, INIT_CONNECT_FAILED];
/// The errors for a wrong password, a missing privilege, and too many failed logins. The replicas' hosts may have other
/// accounts, so these justify a warning, but no wait in an emergency failover.
const SUSPECT_ACCOUNT_ERRORS: [u16; 3] = [ACCESS_DENIED, 1227, 3955];
const ACCESS_DENIED: u16 = 1045;

/// Whether a login error shows that no replica could log in.
pub(crate) fn is_account_unusable(error: &DatabaseError) -> bool {
    has_code(error, &UNUSABLE_ACCOUNT_ERRORS)
}

fn has_code(error: &DatabaseError, codes: &[u16]) -> bool {
    matches!(error, DatabaseError::Refused { code, .. } if codes.contains(code))
}

/// The last checks of one site's accounts.
#[derive(Default)]
pub(crate) struct AccountCheck {
    login_error: Option<DatabaseError>,
    login_due: Duration,
    /// Whether `init_connect` looked as if it writes. A change is checked at once.
    may_write: bool,
    missing_privilege: Option<String>,
    grants_due: Duration,
}

impl AccountCheck {
    /// Repeats the checks that are due, adds their result to the site's settings, and returns the problems.
    pub(crate) async fn apply<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        site: &SiteSpec,
        settings: &mut ServerSettings,
    ) -> AccountProblems {
        let is_replica = settings.variables.get("read_only").is_some_and(|value| value == "ON");
        if site.role != SiteRole::PrimaryCandidate || !is_replica {
            *self = Self::default();
            return AccountProblems::default();
        }
        if ctx.clock.monotonic() >= self.grants_due {
            if let Ok(Some(grants)) = read_grants(ctx, &ServerAddress::administrative(group, site)).await {
                self.missing_privilege = describe_missing_privileges(&grants).into_iter().next();
            }
            self.grants_due = ctx.clock.monotonic() + REPEAT_INTERVAL;
        }
        if group.spec.wait_count().is_some() {
            self.check_login(ctx, &ServerAddress::client(group, site), settings)
                .await;
        } else {
            self.login_error = None;
        }
        let suspect = self.failure(&SUSPECT_ACCOUNT_ERRORS);
        let suspect = suspect.map(|error| format!("no replica could log in to acknowledge its commits: {error}"));
        AccountProblems {
            login_error: self.failure(&UNUSABLE_ACCOUNT_ERRORS).map(ToString::to_string),
            after_choice: self.missing_privilege.clone().or(suspect),
        }
    }

    async fn check_login<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        address: &ServerAddress,
        settings: &mut ServerSettings,
    ) {
        let may_write = has_writing_init_connect(settings);
        let has_changed = std::mem::replace(&mut self.may_write, may_write) != may_write;
        if has_changed || ctx.clock.monotonic() >= self.login_due {
            // A single denial is normal while a password is being rotated.
            let was_denied = self.failure(&[ACCESS_DENIED]).is_some();
            self.login_error = ctx.sessions.try_replication_login(address).await.err();
            let interval = if was_denied && self.failure(&[ACCESS_DENIED]).is_some() {
                DENIED_REPEAT_INTERVAL
            } else {
                REPEAT_INTERVAL
            };
            self.login_due = ctx.clock.monotonic() + interval;
        }
        // The controllers cannot read whether the account has the privilege that skips `init_connect`, but a write fails on a
        // replica.
        settings.replication_login_writes = may_write && self.failure(&[INIT_CONNECT_FAILED]).is_some();
    }

    fn failure(&self, codes: &[u16]) -> Option<&DatabaseError> {
        self.login_error.as_ref().filter(|error| has_code(error, codes))
    }
}

async fn read_grants<P: Ports>(
    ctx: &StepContext<P>,
    address: &ServerAddress,
) -> Result<Option<Vec<String>>, DatabaseError> {
    let mut session = ctx.sessions.take(address).await?;
    let grants = session.read_grants().await?;
    ctx.sessions.put(session);
    Ok(grants)
}
