//! Takes the role lock under the authority of a run, or of a condition on the group.

use bloodraven_group::ownership::claim::NotLive;
use bloodraven_ports::{
    Authority, Clock, DatabaseError, DatabaseSession, GroupStore, Locked, Ports, RoleLock, ServerAddress,
    ServerObservation, StoreError,
};
use bloodraven_types::{Fact, Group, GroupKey, RunRef, SiteName, Timestamp};

use crate::common::lease::GrantError;
use crate::common::step_context::{CLAIM_READ_MAX_AGE, CancelFlag, Refused, StepContext};

/// A pinned session that holds the role lock, and the group as read under that lock.
pub struct LockedSession<P: Ports> {
    /// The session.
    pub session: Locked<P::Session>,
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

/// The authority of a run's command: the claim under which it was issued.
struct RunClaim<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    about: &'a RunRef,
    deadline: Timestamp,
    cancel: &'a CancelFlag,
}

impl<P: Ports> Authority for RunClaim<'_, P> {
    type Error = Refused;

    async fn confirm(&self) -> Result<Group, Refused> {
        self.ctx
            .read_claimed_group(self.about, self.deadline, self.cancel)
            .await
    }
}

impl<P: Ports> RunClaim<'_, P> {
    async fn confirm_lock(
        &self,
        lock: RoleLock<P::Session>,
        address: ServerAddress,
    ) -> Result<LockedSession<P>, StepError> {
        if let Some(ended) = lock.killed_holder() {
            tracing::warn!(%address, session = ended, "killed the session of the previous role lock holder");
        }
        let (session, group) = lock.confirm(self).await?;
        if address_of(&group, &address.site)? != address {
            let detail = "the site's address changed while taking the role lock".to_owned();
            return Err(StepError::Server(DatabaseError::Unreachable {
                site: address.site,
                detail,
            }));
        }
        Ok(LockedSession { session, group })
    }
}

/// An authority that lasts while the group passes a check.
pub(crate) struct GroupCheck<'a, S, F> {
    store: &'a S,
    key: &'a GroupKey,
    check: F,
}

impl<S: GroupStore, F: Fn(&Group) -> Result<(), E> + Sync, E: From<StoreError> + Send> Authority
    for GroupCheck<'_, S, F>
{
    type Error = E;

    async fn confirm(&self) -> Result<Group, E> {
        let group = self.store.get(self.key).await?;
        (self.check)(&group).map(|()| group)
    }
}

impl<P: Ports> StepContext<P> {
    /// The authority to change the group's servers for as long as `check` passes.
    pub(crate) const fn authority<'a, F: Fn(&Group) -> Result<(), E>, E>(
        &'a self,
        key: &'a GroupKey,
        check: F,
    ) -> GroupCheck<'a, P::Store, F> {
        GroupCheck {
            store: &self.store,
            key,
            check,
        }
    }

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
        let claim = RunClaim {
            ctx: self,
            about,
            deadline,
            cancel,
        };
        let address = address_of(&claim.confirm().await?, site)?;
        let lock = RoleLock::acquire(self.sessions.take_verified(&address).await?).await?;
        claim.confirm_lock(lock, address).await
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
        let claim = RunClaim {
            ctx: self,
            about,
            deadline,
            cancel,
        };
        let address = address_of(&claim.confirm().await?, site)?;
        let mut on_idle = None;
        if let Some(session) = self.sessions.pop_idle(&address) {
            match RoleLock::acquire_and_observe(session).await {
                Ok((lock, observed)) => on_idle = Some((lock, Some(observed))),
                // The session was dropped or hangs, which says nothing about the server.
                Err(error) if error.is_unresponsive() => self.sessions.drop_idle(&address),
                Err(error) => return Err(error.into()),
            }
        }
        let (lock, observed) = match on_idle {
            Some(locked) => locked,
            None => (
                RoleLock::acquire(self.sessions.take_verified(&address).await?).await?,
                None,
            ),
        };
        let began = self.clock.monotonic();
        let mut locked = claim.confirm_lock(lock, address).await?;
        // The lock does not keep administrators and sidecars from changing the server during a slow read of the claim.
        let observed = match observed.filter(|_| self.clock.monotonic().saturating_sub(began) <= CLAIM_READ_MAX_AGE) {
            Some(observed) => observed,
            None => locked.session.observe().await?,
        };
        Ok((locked, observed))
    }

    /// Releases the role lock and returns the session to the pool. On error the session is dropped instead, which also
    /// releases the lock.
    pub async fn release_role_lock(&self, session: Locked<P::Session>) {
        if let Ok(session) = session.release().await {
            self.sessions.put(session);
        }
    }

    /// Releases the role lock after an attempt. Drops the session if the server failed or the command is no longer
    /// wanted.
    pub(crate) async fn release_role_lock_after<T>(
        &self,
        session: Locked<P::Session>,
        attempt: Result<T, StepError>,
    ) -> Result<T, StepError> {
        match &attempt {
            Ok(_) | Err(StepError::Retry(_) | StepError::Final(_)) => self.release_role_lock(session).await,
            Err(StepError::Refused(_) | StepError::SiteRemoved | StepError::Server(_)) => {}
        }
        attempt
    }
}

fn address_of(group: &Group, site: &SiteName) -> Result<ServerAddress, StepError> {
    group
        .site(site)
        .map(|site| ServerAddress::administrative(group, site))
        .ok_or(StepError::SiteRemoved)
}
