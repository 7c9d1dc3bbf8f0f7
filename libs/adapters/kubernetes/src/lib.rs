//! The Kubernetes adapter: stores groups, Events, pod labels and DNS records in the API server.
//!
//! ```text
//! connect ─► KubernetesStore        GroupStore: uncached reads, conditional writes, Events
//!         ─► KubernetesPublication  Publication and DnsKeys: pod role labels, DNSEndpoint, TSIG key
//!         ─► KubernetesTaints       NodeTaints: taints that move applications off nodes
//!         ─► KubernetesHolds        HoldStore: conditional deletion of deployment holds; see also watch_holds
//!         ─► KubernetesCaches       CachePublication: cache pod labels and the cache password
//!         ─► KubernetesSecrets      GroupSecrets: the Secrets in spec.credentials
//!         ─► KubernetesLeases       LeaseStore: a group's write lease; see also watch_write_leases
//!         ─► KubernetesLeaders      LeaderStore: leader election; see also leader_only_client
//!         ─► KubernetesJobs         the Jobs of backups and restores
//!         ─► watch_terminating_pods the MySQL pods that are being deleted or evicted
//!         ─► watch_groups           change notifications; callers read the group again before acting
//! ```
//!
//! Neither this crate nor its client retries a request, except for best-effort ones (Events). The caller knows what a
//! write means and decides whether to retry it.

mod adaptive_timeout;
mod cache;
mod connect;
mod data_problems;
mod events;
mod failure;
mod group_secrets;
mod holds;
mod jobs;
mod leadership;
mod lease;
mod permissions;
mod placement;
mod pods;
mod publication;
mod requests;
mod secrets;
mod store;
mod taints;
mod terminating;
mod tolerations;
mod volumes;
mod watch;
mod watch_api;

pub use cache::{KubernetesCaches, PasswordError};
pub use connect::{ConnectError, ConnectOptions, connect, create_client, version_hint};
pub use group_secrets::KubernetesSecrets;
pub use holds::{KubernetesHolds, watch_holds};
pub use jobs::{JobState, KubernetesJobs};
/// The Kubernetes client that this crate's adapters use.
pub use kube::Client;
pub use leadership::{KubernetesLeaders, leader_only_client};
pub use lease::{KubernetesLeases, watch_write_leases};
pub use permissions::{Permission, has_rbac_permission};
pub use placement::read_placement;
pub use publication::KubernetesPublication;
pub use store::{KubernetesStore, StoreOptions};
pub use taints::KubernetesTaints;
pub use terminating::{watch_stopping_primaries, watch_terminating_caches, watch_terminating_pods};
pub use volumes::{BoundClaim, KubernetesVolumes};
pub use watch::{GroupEvent, watch_group, watch_group_sparingly, watch_groups};

/// The field manager of every write and the reporting controller of every Event, shared by all components.
const CONTROLLER: &str = "bloodraven";
