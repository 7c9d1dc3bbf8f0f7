//! The session of a procedure that takes and releases a server's role lock as it goes.

use bloodraven_ports::{DatabaseError, DatabaseSession, Locked};
use bloodraven_types::SiteName;

/// A session with one site. It is closed after a failure to take or release the lock.
pub(crate) struct SiteSession<S> {
    site: SiteName,
    state: State<S>,
}

enum State<S> {
    Closed,
    Open(S),
    Locked(Locked<S>),
}

impl<S: DatabaseSession> SiteSession<S> {
    pub(crate) const fn closed(site: SiteName) -> Self {
        Self {
            site,
            state: State::Closed,
        }
    }

    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.state, State::Closed)
    }

    pub(crate) fn set_open(&mut self, session: S) {
        self.state = State::Open(session);
    }

    pub(crate) fn set_locked(&mut self, session: Locked<S>) {
        self.state = State::Locked(session);
    }

    /// The session, for reads.
    pub(crate) fn get(&mut self) -> Result<&mut S, DatabaseError> {
        match &mut self.state {
            State::Closed => Err(closed_error(&self.site)),
            State::Open(session) => Ok(session),
            State::Locked(session) => Ok(session),
        }
    }

    /// The guard, for changes.
    pub(crate) fn locked(&mut self) -> Result<&mut Locked<S>, DatabaseError> {
        match &mut self.state {
            State::Locked(session) => Ok(session),
            State::Closed | State::Open(_) => Err(DatabaseError::without_role_lock(&self.site)),
        }
    }

    /// Takes the session out. It keeps a lock that it holds.
    pub(crate) fn take(&mut self) -> Result<S, DatabaseError> {
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Closed => Err(closed_error(&self.site)),
            State::Open(session) => Ok(session),
            State::Locked(session) => Ok(session.into_session()),
        }
    }

    /// Releases the lock if the session holds it.
    pub(crate) async fn unlock(&mut self) -> Result<(), DatabaseError> {
        self.state = match std::mem::replace(&mut self.state, State::Closed) {
            State::Locked(session) => State::Open(session.release().await?),
            other @ (State::Closed | State::Open(_)) => other,
        };
        Ok(())
    }
}

fn closed_error(site: &SiteName) -> DatabaseError {
    DatabaseError::Unreachable {
        site: site.clone(),
        detail: "the session is closed".to_owned(),
    }
}
