//! Every outcome of a planned failover on real servers, and the resulting server state.
//!
//! Outcomes that do not interfere share a stack. Each test checks the ledger, the status and which site ends up
//! writable, and also Events and metrics where a rejection is visible nowhere else.

mod blocked;
mod bounded_outage;
mod left_fenced;
mod not_started;
mod published;
mod rolled_back;
mod succeeded;
mod writer;
