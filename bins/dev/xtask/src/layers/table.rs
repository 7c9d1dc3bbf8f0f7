//! The dependency rules: each crate's layer, the layers that each layer may use, and the crates that may use each
//! client library.
//!
//! ```text
//! binaries ─► runtime ─► service, controllers, adapters       controllers ─► ports, failover       adapters ─► ports
//! ports, failover, messages, crd ─► types, gtid      development ─► anything but binaries
//! ```

/// An architectural layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layer {
    /// The domain types.
    Types,
    /// The GTID set algebra.
    Gtid,
    /// The state machines.
    Failover,
    /// The messages on the bus, and the packets of the MySQL protocol.
    Messages,
    /// The custom resource.
    Crd,
    /// The traits through which controllers access external systems.
    Ports,
    /// Implementations of the ports, each wrapping one client library.
    Adapter,
    /// The controller logic, written against the ports.
    Controllers,
    /// The runtime shared by all binaries.
    Service,
    /// Shared code that assembles adapters, controllers and the runtime.
    Wiring,
    /// The lab, ledger, simulator and this tool. No controller or sidecar depends on them.
    Development,
    /// The deployed binaries.
    Binary,
}

/// The layers that each layer may use. A layer without a rule may use no workspace crate.
const RULES: &[(Layer, &[Layer])] = &[
    (Layer::Failover, BASE_LAYERS),
    (Layer::Messages, BASE_LAYERS),
    (Layer::Crd, BASE_LAYERS),
    (Layer::Ports, BASE_LAYERS),
    (Layer::Adapter, &[Layer::Ports, Layer::Types, Layer::Gtid]),
    (
        Layer::Controllers,
        &[Layer::Ports, Layer::Failover, Layer::Types, Layer::Gtid],
    ),
    (Layer::Service, &[Layer::Ports, Layer::Messages, Layer::Types]),
    (Layer::Wiring, EVERY_LIBRARY),
    (Layer::Binary, EVERY_LIBRARY),
    (Layer::Binary, &[Layer::Wiring]),
    (Layer::Development, EVERY_LIBRARY),
    (Layer::Development, &[Layer::Development, Layer::Wiring]),
];

const EVERY_LIBRARY: &[Layer] = &[
    Layer::Service,
    Layer::Controllers,
    Layer::Adapter,
    Layer::Messages,
    Layer::Ports,
    Layer::Failover,
    Layer::Types,
    Layer::Gtid,
    Layer::Crd,
];

const BASE_LAYERS: &[Layer] = &[Layer::Types, Layer::Gtid];

/// Exceptions to the layer rules: an adapter may use the format that it transports, the lab its installer,
/// the table copies an administrator's session, `prepare` the rules for a server's settings, and the archive those for the claim.
pub(crate) const EXTRA_DEPENDENCIES: &[(&str, &str)] = &[
    ("bloodraven-bucket", "bloodraven-archive"),
    ("bloodraven-bus", "bloodraven-messages"),
    ("bloodraven-kubernetes", "bloodraven-crd"),
    ("bloodraven-mysql", "bloodraven-mysql-protocol"),
    ("bloodraven-mysql-admin", "bloodraven-mysql"),
    ("bloodraven-mysql-proxy", "bloodraven-mysql-protocol"),
    ("bloodraven-prerequisites", "bloodraven-failover"),
    ("bloodraven-archive", "bloodraven-failover"),
    ("bloodraven-lab", "bloodraven-server-binaries"),
];

/// The layer of each library. Crates in `bins/` are binaries unless listed here.
pub(crate) const CRATES: &[(&str, Layer)] = &[
    ("bloodraven-types", Layer::Types),
    ("bloodraven-gtid", Layer::Gtid),
    ("bloodraven-failover", Layer::Failover),
    ("bloodraven-prerequisites", Layer::Failover),
    ("bloodraven-archive", Layer::Failover),
    ("bloodraven-messages", Layer::Messages),
    ("bloodraven-mysql-protocol", Layer::Messages),
    ("bloodraven-crd", Layer::Crd),
    ("bloodraven-ports", Layer::Ports),
    ("bloodraven-mysql", Layer::Adapter),
    ("bloodraven-mysql-admin", Layer::Adapter),
    ("bloodraven-mysql-proxy", Layer::Adapter),
    ("bloodraven-cache", Layer::Adapter),
    ("bloodraven-bucket", Layer::Adapter),
    ("bloodraven-bus", Layer::Adapter),
    ("bloodraven-dns", Layer::Adapter),
    ("bloodraven-kubernetes", Layer::Adapter),
    ("bloodraven-sidecar-api", Layer::Adapter),
    ("bloodraven-shutdown-library", Layer::Adapter),
    ("bloodraven-controllers", Layer::Controllers),
    ("bloodraven-service", Layer::Service),
    ("bloodraven-runtime", Layer::Wiring),
    ("bloodraven-server-binaries", Layer::Development),
    ("bloodraven-lab", Layer::Development),
    ("bloodraven-ledger", Layer::Development),
    ("bloodraven-chaos", Layer::Development),
    ("bloodraven-sim", Layer::Development),
    ("bloodraven-fuzz", Layer::Development),
    ("bloodraven-stack", Layer::Development),
    ("bloodraven-tasks", Layer::Development),
    ("bloodraven-xtask", Layer::Development),
    ("bloodraven-devtools", Layer::Development),
    ("bloodraven-compose", Layer::Development),
    ("bloodraven-generator", Layer::Development),
];

/// Development crates that use no product code, so that the test tools cannot share a bug with the code under test.
pub(crate) const INDEPENDENT: &[&str] = &["bloodraven-ledger", "bloodraven-lab", "bloodraven-server-binaries"];

/// Layers with decision logic, which must not depend on sockets, runtimes or clocks, even transitively.
pub(crate) const PURE: &[Layer] = &[Layer::Types, Layer::Gtid, Layer::Failover, Layer::Messages];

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

impl Layer {
    /// The layer's name in messages.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The layers that this layer may use.
    fn uses(self) -> impl Iterator<Item = Self> {
        let rules = RULES.iter().filter(move |(layer, _)| *layer == self);
        rules.flat_map(|(_, may_use)| *may_use).copied()
    }

    /// Whether a crate of this layer may depend on one of that layer.
    pub(crate) fn may_use(self, other: Self) -> bool {
        self.uses().any(|layer| layer == other)
    }

    /// The layers that this layer may use, formatted for messages.
    pub(crate) fn allowed(self) -> String {
        let names: Vec<_> = self.uses().map(Self::name).collect();
        if names.is_empty() {
            "no workspace crates".to_owned()
        } else {
            names.join(", ")
        }
    }
}
