//! Production conditions that a clean lab lacks: filters, resets, delayed replicas, dumps, full disks, network latency
//! and a slow API server.

mod acknowledgers;
mod distance;
mod fitness;
pub(crate) mod fixture;
pub(crate) mod handover;
mod health;
mod keyring;
mod last_site;
mod lone_primary;
mod manual_work;
mod new_site;
mod one_site;
mod readiness;
mod spare_ackers;
mod waits;
