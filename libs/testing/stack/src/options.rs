//! Options that select a stack's components and settings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use bloodraven_lab::{CacheImplementation, LabOptions, SiteRole};
use bloodraven_messages::v1::nats_permissions;
use bloodraven_types::enums::Durability;
use serde_json::{Value, json};

use crate::program::Component;
use crate::storage::Storage;

/// The Secret with the caches' password.
pub(crate) const CACHE_SECRET: &str = "orders-cache";

/// The components and settings of a stack. By default it has sidecars and the write lease, and its spec names neither
/// `durability` nor `rejoin`. Fields are public to allow `StackOptions { group: …, ..StackOptions::new("x") }`.
#[derive(Clone, Debug)]
pub struct StackOptions {
    /// The servers. MySQL, NATS and the API server must be enabled.
    pub lab: LabOptions,
    /// The group's namespace.
    pub namespace: String,
    /// The group's name.
    pub group: String,
    /// Fields of the group's spec that override those derived from the lab. By default there is no cooldown.
    pub spec: serde_json::Map<String, Value>,
    /// Overrides of the MySQL client and admin addresses in the group's spec, keyed by site.
    pub addresses: BTreeMap<String, (SocketAddr, SocketAddr)>,
    /// Overrides of the sidecar ports in the group's spec, keyed by site.
    pub sidecar_ports: BTreeMap<String, u16>,
    /// Whether the first site's traffic, except from applications, passes through links that can be cut.
    pub lines: bool,
    /// Whether every site is reached through a [`Network`](crate::Network). Not to be combined with `lines`.
    pub network: bool,
    /// Whether the first site's sidecar and the controllers have private wall clocks.
    pub clocks: bool,
    /// The controllers to start. Each entry starts one replica.
    pub programs: Vec<Component>,
    /// Whether each server has a sidecar. If so, the group has a write lease and every server has the guard.
    pub sidecars: bool,
    /// Whether the servers' data is encrypted at rest.
    pub encrypted: bool,
    /// The archiver's storage, if there is an archiver.
    pub storage: Option<Storage>,
    /// Per-component configuration overrides, passed as `--set key=value`.
    pub settings: Vec<(Component, String, String)>,
    /// Whether the controllers reach the API server through a fault-injecting proxy.
    pub api_faults: bool,
    /// Whether each server's admin port is behind a relay that can hold a chosen statement.
    pub gates: bool,
    /// Whether each controller has its own least-privilege NATS user and reads its passwords from files.
    pub own_users: bool,
    /// Whether dropping the stack panics if a log has an error or a secret.
    pub is_test: bool,
    /// The components' log filter.
    pub log_filter: String,
    /// The directory of the binaries. Defaults to cargo's target directory.
    pub binary_dir: Option<PathBuf>,
    /// The checkout whose manifests are applied. Defaults to the one that contains the running test.
    pub checkout: Option<PathBuf>,
}

impl StackOptions {
    /// Options for a stack whose lab has this name.
    #[must_use]
    pub fn new(lab: &str) -> Self {
        Self::from_lab(LabOptions {
            name: lab.to_owned(),
            ..LabOptions::default()
        })
    }

    /// Options for a benchmark or a soak test. `hint` identifies the lab in `lab status`.
    #[must_use]
    pub fn for_tool(hint: &str) -> Self {
        Self::from_lab(LabOptions::for_test(hint).with_mysql().with_nats().with_kube())
    }

    /// Options for a test, with one NATS server. `hint` identifies the lab in `lab status`.
    #[must_use]
    pub fn for_test(hint: &str) -> Self {
        let mut options = Self::for_tool(hint);
        (options.is_test, options.lab.single_nats) = (true, true);
        options.lab = options.lab.with_shared_kube();
        options
    }

    /// Runs three NATS servers, for a test of the bus.
    #[must_use]
    pub const fn with_nats_cluster(mut self) -> Self {
        self.lab.single_nats = false;
        self
    }

    /// Adds a cache server to every site and enables the group's cache with these planned failover settings.
    #[must_use]
    pub fn with_cache(mut self, program: CacheImplementation, planned_failover: Value) -> Self {
        self.lab = self.lab.with_cache(program);
        let auth = json!({ "secretName": CACHE_SECRET });
        let cache = json!({ "enabled": true, "auth": auth, "plannedFailover": planned_failover });
        self.with_spec("dragonfly", cache)
    }

    /// Sets a field of the group's spec. An object keeps the fields that `value` does not have.
    #[must_use]
    pub fn with_spec(mut self, field: &str, value: Value) -> Self {
        match (self.spec.entry(field).or_insert(Value::Null), value) {
            (Value::Object(known), Value::Object(fields)) => known.extend(fields),
            (known, value) => *known = value,
        }
        self
    }

    /// Sets a configuration key of a component.
    #[must_use]
    pub fn with_setting(mut self, program: Component, key: &str, value: &str) -> Self {
        self.settings.push((program, key.to_owned(), value.to_owned()));
        self
    }

    /// Puts a fault-injecting proxy between the controllers and the API server.
    #[must_use]
    pub const fn with_api_faults(mut self) -> Self {
        self.api_faults = true;
        self
    }

    /// Puts a relay that can hold a chosen statement in front of each server's admin port.
    #[must_use]
    pub const fn with_gates(mut self) -> Self {
        self.gates = true;
        self
    }

    /// Gives each controller its own NATS user with the shipped permissions, and stores its passwords in files.
    #[must_use]
    pub fn with_own_users(mut self) -> Self {
        self.own_users = true;
        self.lab.nats_authorization = Some(nats_permissions());
        self
    }

    /// Leaves out the sidecars, the guards and the write lease, and uses `Async` and `rejoin: Manual`.
    #[must_use]
    pub fn without_sidecars(mut self) -> Self {
        (self.sidecars, self.lab.guarded) = (false, false);
        self.with_spec("writeLease", json!({ "enabled": false }))
            .with_async()
            .with_manual_rejoin()
    }

    /// Keeps the default `failoverCooldown`.
    #[must_use]
    pub fn with_cooldown(mut self) -> Self {
        self.spec.remove("failoverCooldown");
        self
    }

    /// Lets commits complete before another site has received them.
    #[must_use]
    pub fn with_async(self) -> Self {
        self.with_durability(Durability::Async)
    }

    /// Makes commits wait for as long as no replica acknowledges them.
    #[must_use]
    pub fn with_semi_sync(self) -> Self {
        self.with_durability(Durability::SemiSync)
    }

    /// Keeps the default's `rejoin: Automatic`, which an explicit durability would change.
    fn with_durability(mut self, durability: Durability) -> Self {
        let replication = self.spec.entry("replication").or_insert(json!({}));
        if let Value::Object(fields) = replication {
            fields.entry("rejoin").or_insert(json!("Automatic"));
        }
        self.with_spec("durability", json!(durability))
    }

    /// Leaves out the `DisasterRecovery` site.
    #[must_use]
    pub fn with_two_sites(mut self) -> Self {
        self.lab.sites.truncate(2);
        self
    }

    /// Makes every site a candidate, as the chart does.
    #[must_use]
    pub fn with_three_candidates(mut self) -> Self {
        for site in &mut self.lab.sites {
            site.role = SiteRole::PrimaryCandidate;
        }
        self
    }

    /// Starts the servers without the shutdown library, as adopted servers may be.
    #[must_use]
    pub const fn without_shutdown_library(mut self) -> Self {
        self.lab.shutdown_library = None;
        self
    }

    /// Leaves rewinds and reclones to an administrator.
    #[must_use]
    pub fn with_manual_rejoin(self) -> Self {
        self.with_spec("replication", json!({ "rejoin": "Manual" }))
    }

    /// Routes the first site's traffic, except from applications, through links that can be cut.
    #[must_use]
    pub const fn with_lines(mut self) -> Self {
        self.lines = true;
        self
    }

    /// Puts relays in front of every site, so that any site can be cut off or slowed down.
    #[must_use]
    pub const fn with_network(mut self) -> Self {
        self.network = true;
        self
    }

    /// Gives the first site's sidecar one private wall clock and the controllers another.
    #[must_use]
    pub const fn with_clocks(mut self) -> Self {
        self.clocks = true;
        self
    }

    /// Runs two replicas of every controller.
    #[must_use]
    pub fn with_two_replicas(mut self) -> Self {
        self.programs.extend(Component::ALL);
        self
    }

    /// Adds a replica of a controller.
    #[must_use]
    pub fn with_replica(mut self, program: Component) -> Self {
        self.programs.push(program);
        self
    }

    fn from_lab(lab: LabOptions) -> Self {
        let mut spec = serde_json::Map::new();
        spec.insert("failoverCooldown".to_owned(), json!("0s"));
        spec.insert("dns".to_owned(), json!({ "hostname": "orders.example.com" }));
        Self {
            lab: LabOptions {
                guarded: true,
                shutdown_library: Some(bloodraven_shutdown_library::LIBRARY),
                ..lab
            },
            namespace: "default".to_owned(),
            group: "orders".to_owned(),
            spec,
            addresses: BTreeMap::new(),
            sidecar_ports: BTreeMap::new(),
            lines: false,
            network: false,
            clocks: false,
            programs: Component::ALL.to_vec(),
            sidecars: true,
            encrypted: false,
            storage: None,
            settings: Vec::new(),
            api_faults: false,
            gates: false,
            own_users: false,
            is_test: false,
            log_filter: "info".to_owned(),
            binary_dir: None,
            checkout: None,
        }
    }
}
