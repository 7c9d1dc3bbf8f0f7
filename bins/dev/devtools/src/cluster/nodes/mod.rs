//! Tests and benchmarks on three nodes in three zones.

pub(super) mod bench;
pub(super) mod chaos;
mod clients;
pub(super) mod faults;
pub(super) mod outages;
mod testbed;

pub(super) use testbed::Testbed;
