//! End-to-end tests: every component runs as its own process against real servers and is driven as an administrator
//! would drive it.
//!
//! All tests share one binary, so their dependencies are built once.

mod accounts;
mod api_faults;
mod backup;
mod cache;
mod deployment;
mod dry_run;
mod emergency;
mod fleet;
mod in_sync_set;
mod kill;
mod lease;
mod monitoring;
mod one_history;
mod one_writer;
mod outcomes;
mod planned;
mod plugin;
mod prepare;
mod proxy;
mod rejoin;
mod replicas;
mod shared_cluster;
mod sizes;
mod sql;
mod standby;
mod support;
mod tls;
mod top;
mod topology;
mod users;
mod verify;
mod volume;
