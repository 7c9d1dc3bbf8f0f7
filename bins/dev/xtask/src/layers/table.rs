//! The dependency rules. A crate's directory is its layer, which determines what it may use.
//!
//! ```text
//! bins ─► process ─► control, adapters ─► formats, core        development ─► anything but bins
//! ```

/// A layer.
pub(crate) struct Layer {
    /// Its name in rules and messages.
    pub(crate) name: &'static str,
    /// The directories that contain its crates.
    pub(crate) directories: &'static [&'static str],
    /// The layers and crates that its crates may use, unless they are in [`OWN_RULES`].
    pub(crate) may_use: &'static [&'static str],
}

/// The layer of the deployed binaries.
pub(crate) const BINARIES: &str = "binaries";
/// The layer of the lab, the ledger, the simulator and this tool.
pub(crate) const DEVELOPMENT: &str = "development";

/// All layers.
pub(crate) const LAYERS: &[Layer] = &[
    Layer {
        name: "core",
        directories: &["libs/core"],
        may_use: &["types", "gtid"],
    },
    Layer {
        name: "formats",
        directories: &["libs/formats"],
        may_use: &["types", "gtid"],
    },
    Layer {
        name: "control",
        directories: &["libs/control"],
        may_use: &["ports", "core"],
    },
    Layer {
        name: "adapters",
        directories: &["libs/adapters"],
        may_use: &["ports", "formats", "types", "gtid"],
    },
    Layer {
        name: "process",
        directories: &["libs/process"],
        may_use: &["service", "adapters", "control", "formats", "core"],
    },
    Layer {
        name: BINARIES,
        directories: &["bins"],
        may_use: &["process", "adapters", "control", "formats", "core"],
    },
    Layer {
        name: DEVELOPMENT,
        directories: &["libs/testing", "bins/dev", "chaos"],
        may_use: &[DEVELOPMENT, "process", "adapters", "control", "formats", "core"],
    },
];

/// Crates whose rule replaces that of their layer, without the prefix `bloodraven-`.
pub(crate) const OWN_RULES: &[(&str, &[&str])] = &[
    // The order within the core.
    ("types", &[]),
    ("gtid", &[]),
    ("cache-topology", &["group", "types", "gtid"]),
    ("lease", &["group", "types", "gtid"]),
    ("archive", &["group", "types", "gtid"]),
    ("health", &["cache-topology", "group", "types", "gtid"]),
    ("failover", &["health", "cache-topology", "group", "types", "gtid"]),
    ("reconcile", &["health", "cache-topology", "group", "types", "gtid"]),
    ("prerequisites", &["core"]),
    // Adapters implement the ports, and must not get the decisions through them.
    ("ports", &["types", "gtid"]),
    ("bucket", &["archive", "ports", "types", "gtid"]),
    ("mysql-admin", &["mysql", "ports", "types", "gtid"]),
    // The simulation uses it, and builds without any client.
    ("service", &["ports", "messages", "types"]),
    // These test the product, so they must not share a bug with it.
    ("ledger", &[]),
    ("server-binaries", &[]),
    ("lab", &["server-binaries"]),
];

/// The layers and crates with decision logic, which must not depend on sockets, runtimes or clocks, even transitively.
pub(crate) const PURE: &[&str] = &["core", "messages", "mysql-protocol"];

/// Crates that a pure crate must not depend on.
pub(crate) const IMPURE: &[&str] = &[
    "tokio",
    "async-nats",
    "mysql_async",
    "kube",
    "kube-client",
    "axum",
    "hyper",
    "redis",
    "reqwest",
    "rusqlite",
    "rustls",
    "socket2",
];

/// Client libraries, and the deployed crates that may depend on them. Development crates may use any.
pub(crate) const CLIENTS: &[(&str, &[&str])] = &[
    ("async-nats", &["bloodraven-bus"]),
    ("mysql_async", &["bloodraven-mysql"]),
    ("object_store", &["bloodraven-bucket"]),
    ("redis", &["bloodraven-cache"]),
    (
        "kube",
        &[
            "bloodraven-crd",
            "bloodraven-kubernetes",
            "bloodraven-runtime",
            "kubectl-bloodraven",
        ],
    ),
    ("domain", &["bloodraven-dns"]),
    ("axum", &["bloodraven-service", "kubectl-bloodraven"]),
    (
        "tokio-rustls",
        &["bloodraven-sidecar-api", "bloodraven-mysql-proxy", "bloodraven-mysql"],
    ),
];
