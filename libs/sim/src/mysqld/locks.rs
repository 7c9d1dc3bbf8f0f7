//! Metadata locks of one server: which session holds what, and which has to wait.
//!
//! ```text
//!              every write, DDL     commit          LOCK INSTANCE   DDL
//! GLOBAL       IX                                                   IX
//! COMMIT                            IX                              IX
//! BACKUP                                            S               IX
//!
//! super_read_only=ON and FLUSH TABLES WITH READ LOCK take GLOBAL S, then COMMIT S.
//! ```

use super::statement::{Table, Waits, Xid};

/// What can be locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Global,
    Backup,
    Commit,
    Table(Table),
}

/// How it is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// By a session that changes something under it: any number at a time. `MDL_INTENTION_EXCLUSIVE`, `MDL_SHARED_WRITE`.
    Write,
    /// By a session that lets none change anything. `MDL_SHARED`, `MDL_SHARED_READ_ONLY`.
    KeepFromWriting,
    /// By a session that reads a table.
    Read,
    /// By a session that wants a table for itself.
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

/// What holds a lock.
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
    /// Whether both can be held at a time.
    const fn goes_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Exclusive, _)
            | (_, Self::Exclusive)
            | (Self::Write, Self::KeepFromWriting)
            | (Self::KeepFromWriting, Self::Write) => false,
            (Self::Write | Self::Read, Self::Write | Self::Read)
            | (Self::KeepFromWriting, Self::KeepFromWriting | Self::Read)
            | (Self::Read, Self::KeepFromWriting) => true,
        }
    }

    /// Whether it is granted although another session waits for that: a session that asks for more waits for those that
    /// hold the lock, and keeps new ones from taking it.
    const fn passes(self, waiting: Self) -> bool {
        match waiting {
            Self::Write | Self::Read => true,
            Self::KeepFromWriting => !matches!(self, Self::Write),
            Self::Exclusive => matches!(self, Self::Exclusive),
        }
    }
}

impl Key {
    /// What the process list says of a session that waits for it.
    pub(super) const fn waits(self) -> Waits {
        match self {
            Self::Global => Waits::Global,
            Self::Backup => Waits::Backup,
            Self::Commit => Waits::Commit,
            Self::Table(_) => Waits::Table,
        }
    }
}

impl Locks {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Takes a lock, unless another session holds what does not go with it or waits for it already.
    pub(super) fn take(&mut self, owner: Owner, request: Request, waiting: &[(Owner, Request)]) -> bool {
        if self.0.iter().any(|(own, held)| *own == owner && *held == request) {
            return true;
        }
        let others = |one: &&(Owner, Request)| one.0 != owner && one.1.key == request.key;
        let held = self
            .0
            .iter()
            .filter(others)
            .all(|(_, held)| request.mode.goes_with(held.mode));
        let free = held
            && waiting
                .iter()
                .filter(others)
                .all(|(_, one)| request.mode.passes(one.mode));
        if free {
            self.0.push((owner, request));
        }
        free
    }

    /// Whether the session keeps every session from writing.
    pub(super) fn holds_read_lock(&self, owner: Owner) -> bool {
        self.0.iter().any(|(own, held)| {
            *own == owner
                && held.key == Key::Global
                && held.mode == Mode::KeepFromWriting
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

    /// Whether no session holds what keeps others from taking this.
    pub(super) fn is_free(&self, key: Key, mode: Mode) -> bool {
        self.0
            .iter()
            .all(|(_, held)| held.key != key || mode.goes_with(held.mode))
    }

    /// The holders of the locks that a new one would have to wait for.
    pub(super) fn in_the_way(&self, key: Key, mode: Mode) -> impl Iterator<Item = Owner> {
        let held = self
            .0
            .iter()
            .filter(move |(_, held)| held.key == key && !mode.goes_with(held.mode));
        held.map(|(owner, _)| *owner)
    }

    /// Gives up what is held for so long.
    pub(super) fn release(&mut self, owner: Owner, duration: LockDuration) {
        self.0.retain(|(own, held)| *own != owner || held.duration != duration);
    }

    /// Gives up everything.
    pub(super) fn release_all(&mut self, owner: Owner) {
        self.0.retain(|(own, _)| *own != owner);
    }

    /// A transaction that is prepared keeps its locks, whichever session prepared it.
    pub(super) fn hand_over(&mut self, from: Owner, to: Owner) {
        for (owner, held) in &mut self.0 {
            if *owner == from && held.duration == LockDuration::Transaction {
                *owner = to;
            }
        }
    }
}
