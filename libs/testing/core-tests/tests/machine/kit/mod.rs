//! The test kit: an initial group, a world that applies steps, and the facts of a successful run.

pub(crate) mod caches;
pub(crate) mod emergency;
pub(crate) mod facts;
pub(crate) mod groups;
pub(crate) mod monitor;
pub(crate) mod replica;
pub(crate) mod rng;
pub(crate) mod servers;
mod world;

use bloodraven_types::{Outcome, Reason};
pub(crate) use groups::{AMS, FRA, IAD, PDX, at, gtids, server, site};
pub(crate) use world::World;

/// A run's outcome and reason.
pub(crate) type Ending = (Outcome, Option<Reason>);
