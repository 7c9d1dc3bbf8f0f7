//! The API server: reads and changes groups and the objects around them. Prints nothing.

mod absent;
pub(crate) mod api;
pub(crate) mod dry_run;
pub(crate) mod exposure;
pub(crate) mod external_dns;
pub(crate) mod failure;
pub(crate) mod feed;
pub(crate) mod kubeconfig;
pub(crate) mod last_site;
pub(crate) mod leases;
pub(crate) mod liveness;
pub(crate) mod pods;
pub(crate) mod queries;
pub(crate) mod reclone;
pub(crate) mod snapshot;
pub(crate) mod update;
pub(crate) mod wait;

#[cfg(test)]
pub(crate) mod mock;
