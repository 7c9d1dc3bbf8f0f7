//! The metadata locks of one server: their holders and waiters.
//!
//! ```text
//!              every write, DDL     commit          LOCK INSTANCE   DDL
//! GLOBAL       IX                                                   IX
//! COMMIT                            IX                              IX
//! BACKUP                                            S               IX
//!
//! super_read_only=ON and FLUSH TABLES WITH READ LOCK take GLOBAL S, then COMMIT S.
//! ```

use super::statement::{Table, WaitState, Xid};

/// A lockable object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Global,
    Backup,
    Commit,
    Table(Table),
}

/// A lock mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Allows modification; any number of sessions may hold it. `MDL_INTENTION_EXCLUSIVE`, `MDL_SHARED_WRITE`.
    Write,
    /// Blocks modification by other sessions. `MDL_SHARED`, `MDL_SHARED_READ_ONLY`.
    BlockWrites,
    /// Allows reading a table.
    Read,
    /// Exclusive access to a table.
    Exclusive,
}

/// How long a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockDuration {
    Statement,
    Transaction,
    /// Until `UNLOCK TABLES`.
    Tables,
    /// Until `UNLOCK INSTANCE`.
    Instance,
}

/// The holder of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Session(u64),
    /// A prepared transaction that belongs to no session any more.
    Prepared(Xid),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) key: Key,
    pub(super) mode: Mode,
    pub(super) duration: LockDuration,
}

/// Every lock that is held.
#[derive(Clone, Debug, Default)]
pub(super) struct Locks(Vec<(Owner, Request)>);

impl Mode {
    /// Whether the two modes are compatible.
    const fn is_compatible_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Exclusive, _)
            | (_, Self::Exclusive)
            | (Self::Write, Self::BlockWrites)
            | (Self::BlockWrites, Self::Write) => false,
            (Self::Write | Self::Read, Self::Write | Self::Read)
            | (Self::BlockWrites, Self::BlockWrites | Self::Read)
            | (Self::Read, Self::BlockWrites) => true,
        }
    }

    /// Whether this mode is granted ahead of a waiting request. A waiting stronger request blocks new weaker ones.
    const fn overtakes(self, waiting: Self) -> bool {
        match waiting {
            Self::Write | Self::Read => true,
            Self::BlockWrites => !matches!(self, Self::Write),
            Self::Exclusive => matches!(self, Self::Exclusive),
        }
    }
}

impl Key {
    /// The process list state of a session that waits for this lock.
    pub(super) const fn wait_state(self) -> WaitState {
        match self {
            Self::Global => WaitState::Global,
            Self::Backup => WaitState::Backup,
            Self::Commit => WaitState::Commit,
            Self::Table(_) => WaitState::Table,
        }
    }
}

impl Locks {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Takes a lock, unless another session holds or waits for a conflicting one. Returns whether it was granted.
    pub(super) fn try_acquire(&mut self, owner: Owner, request: Request, waiting: &[(Owner, Request)]) -> bool {
        if self.0.iter().any(|(own, held)| *own == owner && *held == request) {
            return true;
        }
        let others = |one: &&(Owner, Request)| one.0 != owner && one.1.key == request.key;
        let held = self
            .0
            .iter()
            .filter(others)
            .all(|(_, held)| request.mode.is_compatible_with(held.mode));
        let free = held
            && waiting
                .iter()
                .filter(others)
                .all(|(_, one)| request.mode.overtakes(one.mode));
        if free {
            self.0.push((owner, request));
        }
        free
    }

    /// Whether the session holds the global read lock.
    pub(super) fn holds_read_lock(&self, owner: Owner) -> bool {
        self.0.iter().any(|(own, held)| {
            *own == owner
                && held.key == Key::Global
                && held.mode == Mode::BlockWrites
                && held.duration == LockDuration::Tables
        })
    }

    /// Whether the session has `LOCK TABLES`.
    pub(super) fn holds_tables(&self, owner: Owner) -> bool {
        let own = |one: &&(Owner, Request)| one.0 == owner && one.1.duration == LockDuration::Tables;
        self.0
            .iter()
            .filter(own)
            .any(|(_, held)| matches!(held.key, Key::Table(_)))
    }

    /// Whether no held lock conflicts with this mode.
    pub(super) fn is_free(&self, key: Key, mode: Mode) -> bool {
        self.0
            .iter()
            .all(|(_, held)| held.key != key || mode.is_compatible_with(held.mode))
    }

    /// The holders of the locks that a new one would have to wait for.
    pub(super) fn blockers(&self, key: Key, mode: Mode) -> impl Iterator<Item = Owner> {
        let held = self
            .0
            .iter()
            .filter(move |(_, held)| held.key == key && !mode.is_compatible_with(held.mode));
        held.map(|(owner, _)| *owner)
    }

    /// Releases the owner's locks that have this duration.
    pub(super) fn release(&mut self, owner: Owner, duration: LockDuration) {
        self.0.retain(|(own, held)| *own != owner || held.duration != duration);
    }

    /// Releases all of the owner's locks.
    pub(super) fn release_all(&mut self, owner: Owner) {
        self.0.retain(|(own, _)| *own != owner);
    }

    /// Transfers transaction locks, because a prepared transaction keeps them independently of its session.
    pub(super) fn transfer(&mut self, from: Owner, to: Owner) {
        for (owner, held) in &mut self.0 {
            if *owner == from && held.duration == LockDuration::Transaction {
                *owner = to;
            }
        }
    }
}
