//! The write lease in a planned run: given to a server right before it is opened, and what a target must have to hold it.

use std::time::Duration;

use bloodraven_failover::lease::{OPEN_WITHIN, change};
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, LeaseError, ServerAddress, Sidecars};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, WriteLease};

use crate::common::step_context::StepContext;

/// How often the lease is written before the attempt is given up: its former holder gives it back once, and that is all that
/// may come in between.
const ATTEMPTS: usize = 4;
/// A planned failover does not begin while a write to the API server takes this long.
const SLOW_WRITE: Duration = Duration::from_secs(1);

/// The lease as it is, read while other evidence is gathered; it is no proof and needs to be none. Nothing in a group without.
pub(crate) async fn known<S: GroupStore>(store: &S, group: &Group) -> Result<Option<WriteLease>, LeaseError> {
    if group.spec.write_lease.enabled {
        store.read_lease(&group.key).await
    } else {
        Ok(None)
    }
}

/// The time in which a server that was given the lease may be opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpeningWindow {
    /// Monotonic; absent in a group without a lease.
    ends: Option<Duration>,
}

impl OpeningWindow {
    pub(crate) const UNLIMITED: Self = Self { ends: None };

    /// Checked right before the statement that opens the server.
    pub(crate) fn check(self, clock: &impl Clock) -> Result<(), String> {
        if self.ends.is_some_and(|ends| clock.monotonic() >= ends) {
            return Err("the lease was given too long ago to open the server on it".to_owned());
        }
        Ok(())
    }
}

/// Writes the grant over `known`. If the answer leaves too little time to open the server, the grant is repeated with a longer duration:
/// an emergency failover waits for the longer duration, while the server's sidecar still fences after the configured one.
pub(crate) async fn grant<S: GroupStore, C: Clock>(
    store: &S,
    clock: &C,
    group: &Group,
    known: Option<&WriteLease>,
    to: &HolderIdentity,
) -> Result<OpeningWindow, LeaseError> {
    let configured = LeaseDuration::from_duration(group.spec.sidecar.lease_timeout.get());
    let base = known.map_or(configured, |lease| lease.duration.max(configured)).get();
    let (mut known, mut extension) = (known.cloned(), Duration::ZERO);
    loop {
        let duration = LeaseDuration::from_duration(base + extension);
        let content = match &known {
            Some(lease) => change::granted(lease, to, duration),
            None => change::first(to, duration, LeaseEpoch::default()),
        };
        let sent = clock.monotonic();
        known = Some(store.write_lease(&group.key, known.as_ref(), &content).await?);
        let latency = clock.monotonic().saturating_sub(sent);
        if latency < OPEN_WITHIN / 2 + extension || extension == change::MAX_EXTENSION {
            return Ok(OpeningWindow {
                ends: Some(sent + OPEN_WITHIN + extension),
            });
        }
        extension = change::extension_for(latency);
    }
}

/// Gives the lease to a server by a conditioned write. The caller holds the claim and has proven the former holder's fence.
///
/// # Errors
/// Says why the server must not be opened now.
pub(crate) async fn give<S: GroupStore, C: Clock>(
    (store, clock): (&S, &C),
    group: &Group,
    known: Result<Option<WriteLease>, LeaseError>,
    to: &HolderIdentity,
) -> Result<OpeningWindow, String> {
    if !group.spec.write_lease.enabled {
        return Ok(OpeningWindow::UNLIMITED);
    }
    let mut known = known.map_err(|error| error.to_string())?;
    for _ in 0..ATTEMPTS {
        match grant(store, clock, group, known.as_ref(), to).await {
            Ok(window) => return Ok(window),
            Err(LeaseError::Conflict { .. }) => {
                let was_free = known.is_some_and(|lease| lease.state == LeaseState::Released);
                known = store.read_lease(&group.key).await.map_err(|error| error.to_string())?;
                // A server that an administrator opens takes the lease back: its fence is over.
                let taken = known
                    .as_ref()
                    .filter(|lease| was_free && lease.state == LeaseState::Held);
                if let Some(lease) = taken.filter(|lease| lease.holder != *to) {
                    return Err(format!("{} has taken the write lease back", lease.holder));
                }
            }
            Err(error @ (LeaseError::Refused { .. } | LeaseError::NoAnswer { .. } | LeaseError::Malformed { .. })) => {
                return Err(error.to_string());
            }
        }
    }
    Err(format!("the write lease could not be given to {to}"))
}

/// Why the API server is too slow to fence the source: about ten writes lie between the fence and the promotion.
pub(crate) async fn slow_api_server<S: GroupStore, C: Clock>(store: &S, clock: &C, group: &Group) -> Option<String> {
    let lease = known(store, group).await.ok().flatten()?;
    let began = clock.monotonic();
    // A conflict with the holder's renewal takes as long as a write.
    drop(store.rehearse_lease(&group.key, Some(&lease), &lease.content()).await);
    (clock.monotonic().saturating_sub(began) >= SLOW_WRITE).then(|| {
format!("a write to the API server takes {SLOW_WRITE:?} or more, and the write outage would last about ten of them; check its latency, etcd and admission webhooks")
})
}

/// Why a site could not hold the lease once it is primary (X-LEASE-03); nothing when it could, or when there is no lease.
pub(crate) async fn not_ready<D: Database, S: GroupStore, C: Clock, P: Sidecars>(
    ctx: &StepContext<D, S, C>,
    sidecars: &P,
    group: &Group,
    site: &SiteSpec,
) -> Option<String> {
    if !group.spec.write_lease.enabled {
        return None;
    }
    let target = &site.name;
    let (guard, status) = futures::join!(guard(ctx, site), sidecars.status(&group.key, site));
    match guard {
        Err(error) => return Some(format!("the guard of target \"{target}\" cannot be read: {error}")),
        Ok(Some(problem)) => return Some(format!("target \"{target}\": {problem}")),
        Ok(None) => {}
    }
    match status {
        Err(error) => Some(format!("target \"{target}\": {error}")),
        Ok(status) => status
            .problems
            .first()
            .map(|problem| format!("the sidecar of target \"{target}\" is not ready: {problem}")),
    }
}

/// What keeps the guard of a site that takes writes from its work, in words; nothing when it watches, or when there is no lease.
pub async fn unguarded<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
) -> Option<String> {
    if !group.spec.write_lease.enabled {
        return None;
    }
    // A server that cannot be asked now is looked at again.
    guard(ctx, site).await.ok().flatten().map(str::to_owned)
}

async fn guard<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    site: &SiteSpec,
) -> Result<Option<&'static str>, String> {
    let address = ServerAddress::administrative(site);
    let mut session = ctx
        .sessions
        .checked(&address)
        .await
        .map_err(|error| error.to_string())?;
    let observed = session.guard().await.map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    Ok(observed.problem())
}

/// The statement follows the grant at once: a second is far more than it needs.
const _: () = assert!(OPEN_WITHIN.as_millis() >= 2 * Duration::from_millis(250).as_millis());
