//! One module for each subcommand, with its arguments. Code that two of them share is in [`crate::operations`] or below.

pub(crate) mod accounts;
pub(crate) mod ack_hold;
pub(crate) mod backup;
pub(crate) mod cancel;
pub(crate) mod check_source;
pub(crate) mod choose;
pub(crate) mod claim;
pub(crate) mod cutover;
pub(crate) mod doctor;
pub(crate) mod errant;
pub(crate) mod explain;
pub(crate) mod hold;
pub(crate) mod pause;
pub(crate) mod prepare;
pub(crate) mod presync;
pub(crate) mod promote;
pub(crate) mod reclone;
pub(crate) mod retire;
pub(crate) mod rollout;
pub(crate) mod rotate_passwords;
pub(crate) mod runbook;
pub(crate) mod runs;
pub(crate) mod seed;
pub(crate) mod shell;
pub(crate) mod sql;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod verify;
pub(crate) mod volumes;

#[cfg(test)]
mod claims_tests;
