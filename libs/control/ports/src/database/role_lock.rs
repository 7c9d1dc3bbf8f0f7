//! The guard through which a server's role or channel is changed (X-AUTH-01, PF-CLM-04).
//!
//! ```text
//! session ── take the role lock ──► RoleLock ── read the claim, uncached ──► Locked ── release ──► session
//! ```
//!
//! Taking the lock ends the previous holder's session. A later owner of the claim does the same to this one, so a claim
//! that was read under the lock is good for as long as the session lasts. Dropping either value closes the session, which
//! releases the lock.

use std::ops::{Deref, DerefMut};

use bloodraven_gtid::GtidSet;
use bloodraven_types::Group;
use bloodraven_types::observation::{GuardObservation, ScheduledEvent, ServerObservation};
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;

use super::DatabaseSession;
use super::address::ReplicationSource;
use super::error::DatabaseError;
use super::role_statements::RoleStatements;
use super::values::{ApplicationSession, FenceReadBack, OutsideDonor, RoleLockAcquired};

/// The key to [`DatabaseSession::role_statements`]. No other module can make one.
#[derive(Debug)]
pub struct RoleKey(());

/// A right to change servers, such as a run's or a repair's claim. It can end at any time.
pub trait Authority: Sync {
    /// Why the right is not confirmed.
    type Error: Send;

    /// Reads the group from the API server, bypassing any cache, and fails unless it still grants the right.
    fn confirm(&self) -> impl Future<Output = Result<Group, Self::Error>> + Send;
}

/// A session that holds the role lock, and may not change anything yet.
pub struct RoleLock<S> {
    session: S,
    acquired: RoleLockAcquired,
}

/// A session that took the role lock and then confirmed its [`Authority`]. It dereferences to the session for reads.
///
/// ```
/// # use bloodraven_ports::{DatabaseSession, Locked};
/// async fn stop(server: &mut Locked<impl DatabaseSession>) -> bool {
///     server.stop_receiver().await.is_ok()
/// }
/// ```
///
/// A session alone has no such statement:
///
/// ```compile_fail,E0599
/// # use bloodraven_ports::{DatabaseSession, RoleStatements};
/// async fn stop(server: &mut impl DatabaseSession) -> bool {
///     server.stop_receiver().await.is_ok()
/// }
/// ```
pub struct Locked<S> {
    session: S,
    /// Set by the calls that release the lock together with their last statement.
    is_released: bool,
}

impl<S: DatabaseSession> RoleLock<S> {
    /// Takes the lock. This kills its holder, so check first that the holder cannot be the claim's owner.
    ///
    /// # Errors
    /// If the server does not respond, or the holder cannot be killed.
    pub async fn acquire(mut session: S) -> Result<Self, DatabaseError> {
        let acquired = session.role_statements(RoleKey(())).acquire_role_lock().await?;
        Ok(Self { session, acquired })
    }

    /// Also reads the server's state, in the same round trip.
    ///
    /// # Errors
    /// As [`Self::acquire`].
    pub async fn acquire_and_observe(mut session: S) -> Result<(Self, ServerObservation), DatabaseError> {
        let (acquired, observed) = session
            .role_statements(RoleKey(()))
            .acquire_role_lock_and_observe()
            .await?;
        Ok((Self { session, acquired }, observed))
    }

    /// The previous holder's session, if it had to be killed.
    pub const fn killed_holder(&self) -> Option<u64> {
        self.acquired.killed_holder
    }

    /// Releases the lock without having changed anything.
    ///
    /// # Errors
    /// If the server does not respond. The session is then closed.
    pub async fn release(mut self) -> Result<S, DatabaseError> {
        self.session.role_statements(RoleKey(())).release_role_lock().await?;
        Ok(self.session)
    }

    /// Confirms the authority, and returns the guard with the group as it was read.
    ///
    /// # Errors
    /// If the authority is not confirmed. The session is then closed.
    pub async fn confirm<A: Authority>(self, authority: &A) -> Result<(Locked<S>, Group), A::Error> {
        let group = authority.confirm().await?;
        Ok((
            Locked {
                session: self.session,
                is_released: false,
            },
            group,
        ))
    }
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("See [`RoleStatements::", stringify!($name), "`].")]
        pub async fn $name(&mut self, $($argument: $kind),*) -> Result<$output, DatabaseError> {
            self.statements()?.$name($($argument),*).await
        }
    )*};
}

impl<S: DatabaseSession> Locked<S> {
    /// [`RoleLock::acquire`], then [`RoleLock::confirm`].
    ///
    /// # Errors
    /// If either fails.
    pub async fn acquire<A: Authority<Error: From<DatabaseError>>>(
        session: S,
        authority: &A,
    ) -> Result<(Self, Group), A::Error> {
        RoleLock::acquire(session).await?.confirm(authority).await
    }

    /// Gives up the right to change the server. The session keeps the lock until it ends or takes the lock again.
    pub fn into_session(self) -> S {
        self.session
    }

    /// Releases the lock, unless an earlier call has.
    ///
    /// # Errors
    /// If the server does not respond. The session is then closed.
    pub async fn release(mut self) -> Result<S, DatabaseError> {
        self.session.role_statements(RoleKey(())).release_role_lock().await?;
        Ok(self.session)
    }

    /// Reads the server's state and releases the lock in one round trip. Any later change is refused.
    ///
    /// # Errors
    /// If the server does not respond.
    pub async fn observe_and_release_role_lock(&mut self) -> Result<ServerObservation, DatabaseError> {
        self.is_released = true;
        self.session
            .role_statements(RoleKey(()))
            .observe_and_release_role_lock()
            .await
    }

    /// Releases the lock, and returns the [clone](RoleStatements::clone_from) for the caller to run. A clone can take hours,
    /// and would end with its session if another controller took the lock from it. Any later change is refused.
    ///
    /// # Errors
    /// If the lock cannot be released.
    pub async fn release_for_clone<'a>(
        &'a mut self,
        donor: &'a ReplicationSource,
    ) -> Result<impl Future<Output = Result<(), DatabaseError>> + Send + 'a, DatabaseError> {
        let released = self.statements()?.release_role_lock().await;
        self.is_released = true;
        released?;
        Ok(async move { self.session.role_statements(RoleKey(())).clone_from(donor).await })
    }

    forward! {
        set_super_read_only() -> ();
        fence_and_read_back() -> FenceReadBack;
        make_writable() -> Vec<ApplicationSession>;
        make_writable_with_acks(wait_count: u32) -> Vec<ApplicationSession>;
        set_channel_tls(tls: &ChannelTls) -> ();
        set_source_delay(seconds: u64) -> ();
        require_semi_sync_acks(wait_count: u32) -> ();
        set_semi_sync_source(enabled: bool) -> ();
        set_semi_sync_replica(enabled: bool) -> ();
        fence_with_unacknowledged_commits() -> ();
        stop_replica() -> ();
        kill_waiting_appliers() -> ();
        repoint_receiver(source: &ReplicationSource) -> ();
        reset_replica_all() -> ();
        reset_replica_discarding(expendable: &GtidSet) -> ();
        detach_and_observe() -> (ServerObservation, GuardObservation);
        change_source(source: &ReplicationSource) -> ();
        change_source_discarding(source: &ReplicationSource, expendable: &GtidSet) -> ();
        apply_relay_log(drop_delay: bool) -> ();
        apply_relay_log_before(file: &str) -> ();
        stop_receiver() -> ();
        start_receiver() -> ();
        start_replica() -> ();
        enable_event(event: &ScheduledEvent) -> ();
        close_to_applications() -> ();
        prepare_for_clone() -> ();
        disable_offline_mode() -> ();
        enable_offline_mode() -> ();
        clone_from_outside(donor: &OutsideDonor) -> ();
        follow_source(source: &SourceSpec, expendable: &GtidSet) -> ();
    }

    fn statements(&mut self) -> Result<&mut impl RoleStatements, DatabaseError> {
        if self.is_released {
            return Err(DatabaseError::without_role_lock(&self.address().site));
        }
        Ok(self.session.role_statements(RoleKey(())))
    }
}

impl<S> Deref for Locked<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.session
    }
}

impl<S> DerefMut for Locked<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.session
    }
}
