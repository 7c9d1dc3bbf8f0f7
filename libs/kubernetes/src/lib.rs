//! The Kubernetes adapter: groups, Events, pod labels and DNS records on a real API server.
//!
//! ```text
//! connect ─► KubernetesStore        implements GroupStore: uncached reads, conditioned writes, Events
//!         ─► KubernetesPublication  implements Publication and DnsKeys: role labels of pods, DNSEndpoint, the key of DNS updates
//!         ─► KubernetesTaints       implements NodeTaints: nodes that applications leave
//!         ─► KubernetesHolds        implements HoldStore: the conditioned end of a deployment hold; watch_holds tells of them
//!         ─► KubernetesCaches       implements CachePublication: labels of the caches' pods; their password
//!         ─► KubernetesLeases       implements LeaseStore: the write lease of a group
//!         ─► KubernetesLeaders      implements LeaderStore: which replica of a program acts; led: a client that only the leader writes by
//!         ─► watch_groups           hints that a group changed; the caller reads it again before it decides
//! ```
//!
//! No request is repeated by this crate or by its client, except where its effect is best effort (Events). The caller, which knows what a
//! write means, decides whether it is tried again.

mod adaptive_timeout;
mod cache;
mod connect;
mod events;
mod failure;
mod holds;
mod leadership;
mod lease;
mod pods;
mod publication;
mod requests;
mod rights;
mod secrets;
mod store;
mod taints;
mod watch;

pub use cache::{KubernetesCaches, PasswordError};
pub use connect::{ConnectError, ConnectOptions, connect, version_hint};
pub use holds::{KubernetesHolds, watch_holds};
/// The client that the adapters of this crate are made on.
pub use kube::Client;
pub use leadership::{KubernetesLeaders, led};
pub use lease::KubernetesLeases;
pub use publication::KubernetesPublication;
pub use rights::{Right, has_right};
pub use store::{KubernetesStore, StoreOptions};
pub use taints::KubernetesTaints;
pub use watch::{GroupEvent, watch_groups};

/// The name under which all programs write: the field manager of every write and the reporting controller of every Event.
const CONTROLLER: &str = "bloodraven";
