//! The role lock: a pinned session holds the server's lock, and the claim is read uncached while it is held.
//!
//! Once this session holds the lock, the previous holder can no longer act on the server. The claim as read at that
//! point therefore stays valid for as long as the session lasts.

use bloodraven_failover::ownership::claim::NotLive;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress};
use bloodraven_types::{Fact, Group, RunRef, SiteName, Timestamp};

use crate::common::lease::GrantError;
use crate::common::step_context::{CancelFlag, Refused, StepContext};

/// A pinned session that holds the role lock, and the group as read under that lock.
pub struct LockedSession<D: Database> {
    /// The session.
    pub session: D::Session,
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

impl<D: Database, S: GroupStore, C: Clock> StepContext<D, S, C> {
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
    ) -> Result<LockedSession<D>, StepError> {
        let group = self.read_claimed_group(about, deadline, cancel).await?;
        let address = address_of(&group, site)?;
        let mut session = self.sessions.take_verified(&address).await?;
        let taken = session.acquire_role_lock().await?;
        if let Some(ended) = taken.killed_holder {
            tracing::warn!(%address, session = ended, "killed the session of the previous role lock holder");
        }
        let group = self.read_claimed_group(about, deadline, cancel).await?;
        if address_of(&group, site)? != address {
            let detail = "the site's address changed while taking the role lock".to_owned();
            return Err(StepError::Server(DatabaseError::Unreachable {
                site: site.clone(),
                detail,
            }));
        }
        Ok(LockedSession { session, group })
    }

    /// Releases the role lock and returns the session to the pool. On error the session is dropped instead, which also
    /// releases the lock.
    pub async fn release_role_lock(&self, mut session: D::Session) {
        if session.release_role_lock().await.is_ok() {
            self.sessions.put(session);
        }
    }

    /// Releases the role lock after an attempt. Drops the session if the server failed or the command is no longer
    /// wanted.
    pub(crate) async fn release_role_lock_after<T>(
        &self,
        session: D::Session,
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
        .map(ServerAddress::administrative)
        .ok_or(StepError::SiteRemoved)
}
