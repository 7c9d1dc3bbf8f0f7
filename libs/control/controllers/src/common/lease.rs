//! The write lease: granting it right before a server is made writable, and checking that a
//! target can hold it.

use std::time::Duration;

use bloodraven_group::standby;
use bloodraven_lease::{MAKE_WRITABLE_WINDOW, change};
use bloodraven_ports::{
    Clock, DatabaseError, DatabaseSession, GroupStore, LeaseError, LeaseStore, Ports, ServerAddress, Sidecars,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, WriteLease};

use crate::common::step_context::StepContext;

/// How often a conflicting grant is attempted. The only expected conflict is a single release by the former holder.
const MAX_GRANT_ATTEMPTS: usize = 4;
/// A planned failover does not start while a write to the API server takes this long.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_secs(1);

/// Reads the current lease while other evidence is gathered. The result may be stale, which is safe because writes are
/// conditional. `None` for a group without a lease.
pub(crate) async fn read_current<S: GroupStore>(store: &S, group: &Group) -> Result<Option<WriteLease>, LeaseError> {
    if group.spec.write_lease.enabled {
        store.read_lease(&group.key).await
    } else {
        Ok(None)
    }
}

/// Why a server must not be made writable now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error("{holder} has taken the write lease back")]
    TakenBack { holder: HolderIdentity },
    /// Every attempt conflicted with another write.
    #[error("cannot grant the write lease to {to}")]
    Conflicts { to: HolderIdentity },
    #[error("the write lease was granted too long ago to make the server writable safely")]
    WindowExpired,
    #[error("the write lease no longer exists")]
    Deleted,
    #[error("the write lease is {} by {} in epoch {}, and was revoked in epoch {revoked}", lease.state, lease.holder, lease.epoch)]
    NotRevoked {
        lease: Box<WriteLease>,
        revoked: LeaseEpoch,
    },
}

/// The period after a grant in which the server may be made writable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MakeWritableWindow {
    /// Monotonic; absent in a group without a lease.
    ends: Option<Duration>,
}

impl MakeWritableWindow {
    const UNLIMITED: Self = Self { ends: None };

    /// Must be called right before the statement that makes the server writable.
    pub(crate) fn check(self, clock: &impl Clock) -> Result<(), GrantError> {
        if self.ends.is_some_and(|ends| clock.monotonic() >= ends) {
            return Err(GrantError::WindowExpired);
        }
        Ok(())
    }
}

/// Writes the grant, conditional on `known`. If the response leaves too little time to make the server writable, the
/// grant is repeated with a longer duration. An emergency failover waits for the longer duration, while the server's
/// sidecar still fences after the configured one.
async fn write_grant<S: GroupStore, C: Clock>(
    store: &S,
    clock: &C,
    group: &Group,
    known: Option<&WriteLease>,
    to: &HolderIdentity,
) -> Result<MakeWritableWindow, LeaseError> {
    let configured = LeaseDuration::from_duration(group.spec.sidecar.lease_timeout.get());
    let base = known.map_or(configured, |lease| lease.duration.max(configured)).get();
    let (mut known, mut extension) = (known.cloned(), Duration::ZERO);
    loop {
        let duration = LeaseDuration::from_duration(base + extension);
        let content = match &known {
            Some(lease) => change::grant_lease(lease, to, duration),
            None => change::initial_lease(to, duration, LeaseEpoch::default()),
        };
        let sent = clock.monotonic();
        known = Some(store.write_lease(&group.key, known.as_ref(), &content).await?);
        let latency = clock.monotonic().saturating_sub(sent);
        if latency < MAKE_WRITABLE_WINDOW / 2 + extension || extension == change::MAX_EXTENSION {
            return Ok(MakeWritableWindow {
                ends: Some(sent + MAKE_WRITABLE_WINDOW + extension),
            });
        }
        extension = change::extension_for(latency);
    }
}

/// Grants the lease to a server with a conditional write. The caller holds the claim and has proven the former holder's
/// fence.
///
/// # Errors
/// The reason why the server must not be made writable now.
pub(crate) async fn grant_to_server<S: GroupStore, C: Clock>(
    store: &S,
    clock: &C,
    group: &Group,
    known: Result<Option<WriteLease>, LeaseError>,
    to: &HolderIdentity,
) -> Result<MakeWritableWindow, GrantError> {
    if !group.spec.write_lease.enabled {
        return Ok(MakeWritableWindow::UNLIMITED);
    }
    let mut known = known?;
    for _ in 0..MAX_GRANT_ATTEMPTS {
        match write_grant(store, clock, group, known.as_ref(), to).await {
            Ok(window) => return Ok(window),
            Err(LeaseError::Conflict { .. }) => {
                let was_free = known.is_some_and(|lease| lease.state == LeaseState::Released);
                known = store.read_lease(&group.key).await?;
                // A server that an administrator makes writable takes the lease back, so its fence is no longer in
                // effect.
                let taken = known
                    .as_ref()
                    .filter(|lease| was_free && lease.state == LeaseState::Held);
                if let Some(lease) = taken.filter(|lease| lease.holder != *to) {
                    return Err(GrantError::TakenBack {
                        holder: lease.holder.clone(),
                    });
                }
            }
            Err(
                error @ (LeaseError::Refused { .. } | LeaseError::NoResponse { .. } | LeaseError::Malformed { .. }),
            ) => {
                return Err(error.into());
            }
        }
    }
    Err(GrantError::Conflicts { to: to.clone() })
}

/// Grants the lease to a server, conditional on the version that its revocation in the epoch `revoked` left.
pub(crate) async fn grant_revoked<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    known: Result<Option<WriteLease>, LeaseError>,
    holder: &HolderIdentity,
    revoked: LeaseEpoch,
) -> Result<MakeWritableWindow, GrantError> {
    if !group.spec.write_lease.enabled {
        return Ok(MakeWritableWindow::UNLIMITED);
    }
    let mut lease = known?.ok_or(GrantError::Deleted)?;
    if lease.state == LeaseState::Held {
        // An earlier attempt granted it, and the sidecar may have renewed it during the probes.
        lease = ctx.store.read_lease(&group.key).await?.ok_or(GrantError::Deleted)?;
    }
    let is_ours = match lease.state {
        LeaseState::Revoked | LeaseState::Released => lease.epoch == revoked,
        LeaseState::Held => lease.holder == *holder && lease.epoch > revoked,
    };
    if !is_ours {
        let lease = Box::new(lease);
        return Err(GrantError::NotRevoked { lease, revoked });
    }
    let window = write_grant(&ctx.store, &ctx.clock, group, Some(&lease), holder).await?;
    tracing::info!(group = %group.key, %holder, epoch = %lease.epoch.next(), "granted the write lease to the target");
    Ok(window)
}

/// A message if the API server is too slow to fence the source: there are about ten writes between the fence and the
/// promotion.
pub(crate) async fn check_api_server_latency<S: GroupStore, C: Clock>(
    store: &S,
    clock: &C,
    group: &Group,
) -> Option<String> {
    let lease = read_current(store, group).await.ok().flatten()?;
    let began = clock.monotonic();
    // A conflict with the holder's renewal takes as long as a write.
    drop(
        store
            .dry_run_lease_write(&group.key, Some(&lease), &lease.content())
            .await,
    );
    (clock.monotonic().saturating_sub(began) >= SLOW_WRITE_THRESHOLD).then(|| {
        format!("a write to the API server takes {SLOW_WRITE_THRESHOLD:?} or more, and the write outage would last about ten times that; check its latency, etcd and admission webhooks")
})
}

/// The reason why a site could not hold the lease as primary (X-LEASE-03). `None` if it could, or if the group has no
/// lease.
pub(crate) async fn check_lease_readiness<P: Ports, K: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &K,
    group: &Group,
    site: &SiteSpec,
) -> Option<String> {
    if !group.spec.write_lease.enabled {
        return None;
    }
    let target = &site.name;
    let access = group.into();
    let (guard, status) = futures::join!(read_guard_problem(ctx, group, site), sidecars.status(&access, site));
    match guard {
        Err(error) => return Some(format!("cannot read the guard of target \"{target}\": {error}")),
        Ok(Some(problem)) => return Some(format!("target \"{target}\": {problem}")),
        Ok(None) => {}
    }
    match status {
        Err(error) => Some(format!("target \"{target}\": {error}")),
        Ok(mut status) => {
            // A cutover ends that.
            if standby::is_standby(group) {
                status.ignore_standby();
            }
            let problem = status.problems.first()?;
            Some(format!("the sidecar of target \"{target}\" is not ready: {problem}"))
        }
    }
}

/// The reason why a writable site's guard is not working. `None` if it works, or if the group has no lease.
pub async fn describe_guard_problem<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteSpec) -> Option<String> {
    if !group.spec.write_lease.enabled {
        return None;
    }
    // A server that cannot be queried now is checked again later.
    read_guard_problem(ctx, group, site)
        .await
        .ok()
        .flatten()
        .map(str::to_owned)
}

async fn read_guard_problem<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
) -> Result<Option<&'static str>, DatabaseError> {
    let address = ServerAddress::administrative(group, site);
    let mut session = ctx.sessions.take_verified(&address).await?;
    let observed = session.read_guard_state().await?;
    ctx.sessions.put(session);
    Ok(observed.problem())
}

/// The statement follows the grant immediately, so a second is far more than it needs.
const _: () = assert!(MAKE_WRITABLE_WINDOW.as_millis() >= 2 * Duration::from_millis(250).as_millis());
