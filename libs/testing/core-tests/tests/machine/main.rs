//! Tests of the failover state machines against their contract: scenarios, exhaustive searches and random walks.
//!
//! Everything here is pure: a [`kit::World`] applies each step to its group as the status writer does.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod kit;

mod absence;
mod admission;
mod authority;
mod availability;
mod binary_logs;
mod cache;
mod cache_completeness;
mod cache_restarts;
mod cache_topology;
mod cache_upgrade;
mod candidates;
mod claim;
mod claimant;
mod crash;
mod deployments;
mod detection;
mod durability;
mod emergency;
mod every_pair;
mod evidence;
mod fencing;
mod fitness;
mod follow_up;
mod forecast;
mod gate;
mod grant;
mod history;
mod hold;
mod lag;
mod legacy;
mod lineage;
mod marker;
mod model;
mod observability;
mod outage;
mod pairs;
mod preview;
mod promotion;
mod random;
mod readers;
mod reassert;
mod reclone;
mod recovery;
mod rejoin;
mod release_series;
mod repair;
mod replica;
mod requests;
mod restore;
mod roles;
mod rollback;
mod run_history;
mod scheduled;
mod second_faults;
mod small_worlds;
mod spread;
mod stalls;
mod standby;
mod summary;
mod termination;
mod topology;
mod write_outage;
