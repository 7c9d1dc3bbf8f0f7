//! End-to-end tests: every component runs as its own process against real servers and is driven as an administrator
//! would drive it.
//!
//! All tests share one binary, so their dependencies are built once.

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
