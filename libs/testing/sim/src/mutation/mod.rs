//! The effect of each [`Mutant`](crate::mutant::Mutant) on the requests and responses at the ports.

mod database;
mod in_sync;
mod store;
