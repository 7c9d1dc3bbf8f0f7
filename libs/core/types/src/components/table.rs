//! The table of components. After a change, run `cargo xtask schema`.

use super::Credential::{Mysql, Replication, Sidecars};
use super::{Component, DryRunCheck, Feature, Permission, Resource};

/// Every controller.
pub const CONTROLLERS: [Component; 8] = [
    Component {
        name: "admission",
        purpose: "Turns annotations into requests.",
        credentials: &[],
        permissions: &[
            WATCH_GROUPS,
            grant(
                GROUPS,
                &["patch"],
                "Requests scheduled failovers, and failovers away from terminating pods.",
            ),
            grant(
                PODS,
                &["list", "watch"],
                "Notices that the pod of the primary or of the cache master is terminating.",
            ),
            grant(
                LEASES,
                &["list", "watch", "delete"],
                "Deletes expired deployment holds, and notices that a primary is about to be stopped.",
            ),
            EMIT_EVENTS,
        ],
    },
    Component {
        name: "status-writer",
        purpose: "Writes the run record.",
        credentials: &[],
        permissions: &[
            WATCH_GROUPS,
            grant(GROUPS, &["patch"], "Writes the run's annotations.").required(),
            grant(STATUS, &["update"], WRITES_RECORD).required(),
            grant(STATUS, &["patch"], WRITES_RECORD),
            grant(LEASES, &["list"], "Checks for deployment holds before a run starts."),
            EMIT_EVENTS.optional(),
        ],
    },
    Component {
        name: "fencer",
        purpose: "Fences, drains and unfences the source.",
        credentials: &[Mysql, Replication],
        permissions: &[
            READ_RECORD,
            READ_CREDENTIALS,
            TRANSFER_WRITE_LEASE,
            EMIT_EVENTS.optional(),
        ],
    },
    Component {
        name: "lag-watcher",
        purpose: "Waits for the target to catch up.",
        credentials: &[Mysql, Replication],
        permissions: &[READ_RECORD, READ_CREDENTIALS, EMIT_EVENTS.optional()],
    },
    Component {
        name: "promoter",
        purpose: "Promotes the target.",
        credentials: &[Mysql, Replication],
        permissions: &[
            READ_RECORD,
            READ_CREDENTIALS,
            TRANSFER_WRITE_LEASE,
            EMIT_EVENTS.optional(),
        ],
    },
    Component {
        name: "dragonfly-promoter",
        purpose: "Promotes the cache.",
        credentials: &[Mysql],
        permissions: &[
            WATCH_GROUPS,
            grant(STATUS, &["update"], "Records the intent to promote a cache.").optional(),
            grant(STATUS, &["patch"], "Maintains status.dragonfly.").optional(),
            grant(PODS, &["get", "list", "patch"], "Maintains the cache pods' labels.").optional(),
            grant(SECRETS, &["get"], "Reads the caches' password.").for_feature(Feature::CachePassword),
            READ_CREDENTIALS,
            EMIT_EVENTS.optional(),
        ],
    },
    Component {
        name: "topology-manager",
        purpose: "Probes and repairs the sites.",
        credentials: &[Mysql, Replication, Sidecars],
        permissions: &[
            WATCH_GROUPS,
            grant(GROUPS, &["patch"], "Removes the reclone annotation before a reclone."),
            grant(STATUS, &["update"], "Takes a group's claim to repair it.").required(),
            grant(STATUS, &["patch"], "Records the observed state of the sites.").required(),
            EMIT_EVENTS.optional(),
            READ_CREDENTIALS,
            grant(
                LEASES,
                WRITE_LEASE_VERBS,
                "Transfers and revokes the write lease, and stores the problems with the sites' data.",
            ),
            grant(
                LEASES,
                &["list", "watch"],
                "Notices renewals and releases of the write lease without polling.",
            ),
            grant(ENDPOINT_SLICES, &["list"], "Finds the sites' nodes and zones."),
        ],
    },
    Component {
        name: "publisher",
        purpose: "Labels pods and publishes DNS records.",
        credentials: &[],
        permissions: &[
            WATCH_GROUPS,
            grant(PODS, &["get", "list", "patch"], "Maintains the pods' role labels.").optional(),
            grant(
                DNS_ENDPOINTS,
                &["get", "create", "patch"],
                "Maintains the DNS record. Server-side apply needs `create` if the object does not exist yet.",
            )
            .for_feature(Feature::ExternalDns),
            grant(SECRETS, &["get"], "Reads the key for DNS updates.").for_feature(Feature::DnsUpdates),
            grant(NODES, &["list", "patch"], "Taints the nodes of read-only sites.").for_feature(Feature::NodeTaints),
        ],
    },
];

/// The sidecar. It gets its credentials from the pod that it runs in.
pub const SIDECAR: Component = Component {
    name: "sidecar",
    purpose: "Runs next to one MySQL server.",
    credentials: &[],
    permissions: &[
        grant(GROUPS, &["get", "list", "watch"], "Reads and watches its group."),
        grant(
            LEASES,
            &["get", "create", "update", "patch"],
            "Creates and renews its group's write lease.",
        ),
    ],
};

/// The optional proxy. It is installed with its group, and has a MySQL account of its own.
pub const PROXY: Component = Component {
    name: "proxy",
    purpose: "Moves client sessions to the new primary.",
    credentials: &[],
    permissions: &[grant(GROUPS, &["list", "watch"], "Watches its group.")],
};

/// The optional archiver and its Jobs. They are installed with their group, and use its MySQL accounts.
pub const BACKUP: Component = Component {
    name: "backup",
    purpose: "Archives the binary log, takes backups and restores them.",
    credentials: &[],
    permissions: &[
        grant(
            GROUPS,
            &["get", "list", "watch", "patch"],
            "Watches its group, and removes the requests that it has accepted.",
        ),
        grant(
            STATUS,
            &["update"],
            "Writes `status.backup`, and takes the claim for a restore.",
        ),
        grant(LEASES, &["list"], "A restore waits for deployment holds."),
        grant(
            JOBS,
            &["get", "create", "delete"],
            "Runs each backup, verification and restore in a Job.",
        ),
    ],
};

/// The permission that every controller has in the controllers' own namespace.
pub const LEADER_ELECTION: Permission = grant(
    LEASES,
    &["get", "list", "watch", "create", "patch"],
    "Each controller's pods elect their leader with a Lease.",
);

const WATCH_GROUPS: Permission = grant(GROUPS, &["get", "list", "watch"], "Watches groups.").required();
const READ_RECORD: Permission = grant(GROUPS, &["get"], "Reads the run record before acting.").required();
const READ_CREDENTIALS: Permission = grant(SECRETS, &["get"], "Reads a group's own credentials.")
    .for_feature(Feature::OwnCredentials)
    .required();
const EMIT_EVENTS: Permission = grant(EVENTS, &["create", "patch"], "Emits Events.");
const TRANSFER_WRITE_LEASE: Permission = grant(
    LEASES,
    WRITE_LEASE_VERBS,
    "Writes a group's write lease just before making a server writable.",
);

const WRITE_LEASE_VERBS: &[&str] = &["get", "create", "patch"];
const WRITES_RECORD: &str = "Writes the run record.";

const GROUPS: Resource = resource("shipstream.io", "mysqlfailovergroups");
const STATUS: Resource = Resource {
    subresource: "status",
    ..GROUPS
};
const LEASES: Resource = resource("coordination.k8s.io", "leases");
const EVENTS: Resource = resource("events.k8s.io", "events");
const DNS_ENDPOINTS: Resource = resource("externaldns.k8s.io", "dnsendpoints");
const ENDPOINT_SLICES: Resource = resource("discovery.k8s.io", "endpointslices");
const JOBS: Resource = resource("batch", "jobs");
const PODS: Resource = resource("", "pods");
const SECRETS: Resource = resource("", "secrets");
const NODES: Resource = resource("", "nodes");

const fn resource(group: &'static str, name: &'static str) -> Resource {
    Resource {
        group,
        name,
        subresource: "",
    }
}

/// A permission that a dry run does not check.
const fn grant(resource: Resource, verbs: &'static [&'static str], reason: &'static str) -> Permission {
    Permission {
        resource,
        verbs,
        reason,
        check: DryRunCheck::Skipped,
        feature: None,
    }
}

impl Permission {
    const fn required(mut self) -> Self {
        self.check = DryRunCheck::Required;
        self
    }

    const fn optional(mut self) -> Self {
        self.check = DryRunCheck::Optional;
        self
    }

    /// A dry run warns if a group uses the feature and the permission is missing.
    const fn for_feature(mut self, feature: Feature) -> Self {
        self.feature = Some(feature);
        self.optional()
    }
}
