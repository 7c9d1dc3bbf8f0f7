//! Bloodraven as its users have it: every program as a process of its own, on real servers, asked as an administrator asks.
//!
//! One program for all of these tests: what they use of other crates is built once.

mod cache;
mod deployment;
mod dry_run;
mod emergency;
mod ends;
mod fleet;
mod kill;
mod lease;
mod lies;
mod one_writer;
mod planned;
mod plugin;
mod prepare;
mod replicas;
mod sizes;
mod support;
mod tls;
mod topology;
mod users;
