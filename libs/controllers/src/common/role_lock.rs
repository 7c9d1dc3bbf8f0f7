//! The role lock: a pinned session holds the server's lock, and the claim is read uncached while it is held.
//!
//! Once this session holds the lock, the previous holder can no longer act on the server. The claim as read at that
//! point therefore stays valid for as long as the session lasts.

use std::time::Duration;

use bloodraven_failover::ownership::claim::NotLive;
use bloodraven_ports::{
    Clock, DatabaseError, DatabaseSession, Ports, RoleLockAcquired, ServerAddress, ServerObservation,
};
use bloodraven_types::latest::Group;
use bloodraven_types::{Fact, RunRef, SiteName, Timestamp};

use crate::common::lease::GrantError;
use crate::common::step_context::{CLAIM_READ_MAX_AGE, CancelFlag, Refused, StepContext};

/// How long routine work waits for the role lock's holder. The promoter needs about two seconds to attach a distant
/// replica.
const HOLDER_GRACE_PERIOD: Duration = Duration::from_secs(3);
const HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A pinned session that holds the role lock, and the group as read under that lock.
pub struct LockedSession<P: Ports> {
    /// The session.
    pub session: P::Session,
    /// The group, whose claim was verified under the lock.
    pub group: Group,
}

/// Why an attempt at a step stopped.
#[derive(Debug)]
pub enum StepError {
    /// The record no longer requests the step.
    Refused(Refused),
    /// The site is not in the spec.
    SiteRemoved,
    /// The server returned an error, refused the session or the lock, or did not respond.
    Server(DatabaseError),
    /// The step should be retried; the text describes the obstacle.
    Retry(String),
    /// A retry would not help; this fact should be reported.
    Final(Box<Fact>),
}

impl From<GrantError> for StepError {
    fn from(error: GrantError) -> Self {
        Self::Retry(error.to_string())
    }
}

impl From<Refused> for StepError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<NotLive> for StepError {
    fn from(not_live: NotLive) -> Self {
        Self::Refused(not_live.into())
    }
}

impl From<DatabaseError> for StepError {
    fn from(error: DatabaseError) -> Self {
        Self::Server(error)
    }
}

impl From<Fact> for StepError {
    fn from(fact: Fact) -> Self {
        Self::Final(Box::new(fact))
    }
}

impl<P: Ports> StepContext<P> {
    /// Takes the role lock on a site's server for the run (X-AUTH-01, PF-CLM-04).
    ///
    /// # Errors
    /// If the record has moved on, the site is not in the spec, or the server refuses the session or the lock.
    pub async fn acquire_role_lock(
        &self,
        site: &SiteName,
        about: &RunRef,
        deadline: Timestamp,
        cancel: &CancelFlag,
    ) -> Result<LockedSession<P>, StepError> {
        let group = self.read_claimed_group(about, deadline, cancel).await?;
        let address = address_of(&group, site)?;
        let mut session = self.sessions.take_verified(&address).await?;
        let taken = session.acquire_role_lock().await?;
        self.verify_claim_under_lock(session, taken, about, deadline, cancel)
            .await
    }

    /// Like [`Self::acquire_role_lock`], and reads the server's state under the lock. On an idle session, that takes one
    /// round trip to the server instead of three.
    ///
    /// # Errors
    /// As [`Self::acquire_role_lock`].
    pub(crate) async fn acquire_role_lock_and_observe(
        &self,
        site: &SiteName,
        about: &RunRef,
        deadline: Timestamp,
        cancel: &CancelFlag,
    ) -> Result<(LockedSession<P>, ServerObservation), StepError> {
        let group = self.read_claimed_group(about, deadline, cancel).await?;
        let address = address_of(&group, site)?;
        let mut on_idle = None;
        if let Some(mut session) = self.sessions.pop_idle(&address) {
            match session.acquire_role_lock_and_observe().await {
                Ok((taken, observed)) => on_idle = Some((session, taken, Some(observed))),
                // The session was dropped or hangs, which says nothing about the server.
                Err(error) if error.is_unresponsive() => self.sessions.drop_idle(&address),
                Err(error) => return Err(error.into()),
            }
        }
        let (session, taken, observed) = match on_idle {
            Some(locked) => locked,
            None => {
                let mut session = self.sessions.take_verified(&address).await?;
                let taken = session.acquire_role_lock().await?;
                (session, taken, None)
            }
        };
        let began = self.clock.monotonic();
        let mut locked = self
            .verify_claim_under_lock(session, taken, about, deadline, cancel)
            .await?;
        // The lock does not keep administrators and sidecars from changing the server during a slow read of the claim.
        let observed = match observed.filter(|_| self.clock.monotonic().saturating_sub(began) <= CLAIM_READ_MAX_AGE) {
            Some(observed) => observed,
            None => locked.session.observe().await?,
        };
        Ok((locked, observed))
    }

    async fn verify_claim_under_lock(
        &self,
        session: P::Session,
        taken: RoleLockAcquired,
        about: &RunRef,
        deadline: Timestamp,
        cancel: &CancelFlag,
    ) -> Result<LockedSession<P>, StepError> {
        let address = session.address().clone();
        if let Some(ended) = taken.killed_holder {
            tracing::warn!(%address, session = ended, "killed the session of the previous role lock holder");
        }
        let group = self.read_claimed_group(about, deadline, cancel).await?;
        if address_of(&group, &address.site)? != address {
            let detail = "the site's address changed while taking the role lock".to_owned();
            return Err(StepError::Server(DatabaseError::Unreachable {
                site: address.site,
                detail,
            }));
        }
        Ok(LockedSession { session, group })
    }

    /// Releases the role lock and returns the session to the pool. On error the session is dropped instead, which also
    /// releases the lock.
    pub async fn release_role_lock(&self, mut session: P::Session) {
        if session.release_role_lock().await.is_ok() {
            self.sessions.put(session);
        }
    }

    /// Releases the role lock after an attempt. Drops the session if the server failed or the command is no longer
    /// wanted.
    pub(crate) async fn release_role_lock_after<T>(
        &self,
        session: P::Session,
        attempt: Result<T, StepError>,
    ) -> Result<T, StepError> {
        match &attempt {
            Ok(_) | Err(StepError::Retry(_) | StepError::Final(_)) => self.release_role_lock(session).await,
            Err(StepError::Refused(_) | StepError::SiteRemoved | StepError::Server(_)) => {}
        }
        attempt
    }
}

/// Gives the holder of the role lock time to finish, before routine work takes the lock and thereby kills that session.
/// The promoter attaches replicas after its run has released the claim. Under `SemiSync`, interrupting it would prolong
/// the write outage.
pub(crate) async fn wait_for_holder(
    session: &mut impl DatabaseSession,
    clock: &impl Clock,
) -> Result<(), DatabaseError> {
    let end = clock.monotonic() + HOLDER_GRACE_PERIOD;
    while session.is_role_lock_held().await? && clock.monotonic() < end {
        clock.sleep(HOLDER_POLL_INTERVAL).await;
    }
    Ok(())
}

fn address_of(group: &Group, site: &SiteName) -> Result<ServerAddress, StepError> {
    group
        .site(site)
        .map(|site| ServerAddress::administrative(group, site))
        .ok_or(StepError::SiteRemoved)
}
