//! The ports that nearly every procedure needs, as one type parameter.

use crate::clock::Clock;
use crate::database::{Database, DatabaseSession};
use crate::store::GroupStore;

/// One choice of adapters, real or simulated. Every tuple of a database, a store and a clock is one.
pub trait Ports: Clone + Send + Sync + 'static {
    /// Connects to the sites' servers.
    type Database: Database<Session = Self::Session>;
    /// A pinned session of that database.
    type Session: DatabaseSession;
    /// Reads and writes groups and their write leases.
    type Store: GroupStore;
    /// The source of time.
    type Clock: Clock;
}

impl<D: Database, S: GroupStore, C: Clock> Ports for (D, S, C) {
    type Database = D;
    type Session = D::Session;
    type Store = S;
    type Clock = C;
}
