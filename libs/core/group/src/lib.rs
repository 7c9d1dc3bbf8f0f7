//! What one read of a group's object means: its primary, claim, holds, lineage, durability and recorded problems.
//!
//! Every other decision builds on these answers, so that none interprets the raw fields itself.

pub mod archiver;
pub mod claimant;
pub mod deadlines;
pub mod durability;
pub mod encryption;
pub mod fitness;
pub mod gtids;
pub mod history;
pub mod lineage;
pub mod names;
pub mod ownership;
pub mod primary;
pub mod probe_results;
pub mod restore;
pub mod run;
pub mod site_data;
pub mod standby;
pub mod succession;
pub mod tail;
pub mod view;
