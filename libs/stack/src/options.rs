//! What a stack should consist of.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use bloodraven_lab::{CacheProgram, LabOptions};
use bloodraven_messages::latest::nats_permissions;
use serde_json::{Value, json};

use crate::program::Program;

/// The Secret with the caches' password.
pub(crate) const CACHE_SECRET: &str = "orders-cache";

/// What a stack should consist of. Fields are public so that `StackOptions { group: …, ..StackOptions::new("x") }` works.
#[derive(Clone, Debug)]
pub struct StackOptions {
    /// The servers. MySQL, NATS and the API server have to be switched on.
    pub lab: LabOptions,
    /// The group's namespace.
    pub namespace: String,
    /// The group's name.
    pub group: String,
    /// Fields of the group's spec, over those that follow from the lab. By default there is no cooldown.
    pub spec: serde_json::Map<String, Value>,
    /// How the group reaches a site's MySQL server, client port and administrative port; by default as the lab has them.
    pub addresses: BTreeMap<String, (SocketAddr, SocketAddr)>,
    /// Where the sites' sidecars are asked, by site; by default as the lab has them.
    pub sidecar_ports: BTreeMap<String, u16>,
    /// Whether all but the applications reach the first site by lines that can be cut.
    pub lines: bool,
    /// Whether every site is reached through a [`Network`](crate::Network). Not to be combined with `lines`.
    pub network: bool,
    /// Whether the first site's sidecar and the controllers have wall clocks of their own.
    pub clocks: bool,
    /// The programs to start; a program named twice runs twice.
    pub programs: Vec<Program>,
    /// Whether a sidecar stands beside each server: then the group has a write lease, and every server is guarded.
    pub sidecars: bool,
    /// Configuration keys of single programs, as `--set key=value` takes them.
    pub settings: Vec<(Program, String, String)>,
    /// Whether the programs reach the API server by a proxy that can be told to meddle with what they ask.
    pub api_faults: bool,
    /// Whether a relay stands before each server's administrative port that can stop a chosen statement.
    pub gates: bool,
    /// Whether each program has a user of its own at NATS, which may do there what its part is, and its passwords in files.
    pub own_users: bool,
    /// What the programs log.
    pub log_filter: String,
    /// The folder of the programs; by default where cargo puts them.
    pub program_dir: Option<PathBuf>,
    /// The checkout whose manifests are applied; by default the one around the running test.
    pub checkout: Option<PathBuf>,
}

impl StackOptions {
    /// A stack around a lab of this name.
    #[must_use]
    pub fn new(lab: &str) -> Self {
        Self::around(LabOptions {
            name: lab.to_owned(),
            ..LabOptions::default()
        })
    }

    /// A stack for a test; `hint` makes its lab recognisable.
    #[must_use]
    pub fn for_test(hint: &str) -> Self {
        Self::around(LabOptions::for_test(hint).with_mysql().with_nats().with_kube())
    }

    /// Gives every site a cache server of this program, and the group a cache that goes by these settings of planned failovers.
    #[must_use]
    pub fn with_cache(mut self, program: CacheProgram, planned_failover: Value) -> Self {
        self.lab = self.lab.with_cache(program);
        let auth = json!({ "secretName": CACHE_SECRET });
        let cache = json!({ "enabled": true, "auth": auth, "plannedFailover": planned_failover });
        self.with_spec("dragonfly", cache)
    }

    /// Sets a field of the group's spec.
    #[must_use]
    pub fn with_spec(mut self, field: &str, value: Value) -> Self {
        self.spec.insert(field.to_owned(), value);
        self
    }

    /// Sets a configuration key of a program.
    #[must_use]
    pub fn with_setting(mut self, program: Program, key: &str, value: &str) -> Self {
        self.settings.push((program, key.to_owned(), value.to_owned()));
        self
    }

    /// Puts a proxy between the programs and the API server that can be told to meddle with what they ask.
    #[must_use]
    pub const fn with_api_faults(mut self) -> Self {
        self.api_faults = true;
        self
    }

    /// Puts a relay before each server's administrative port that can stop a chosen statement.
    #[must_use]
    pub const fn with_gates(mut self) -> Self {
        self.gates = true;
        self
    }

    /// Gives each program a user of its own at NATS, with the permissions that the project ships, and its passwords in files.
    #[must_use]
    pub fn with_own_users(mut self) -> Self {
        self.own_users = true;
        self.lab.nats_authorization = Some(nats_permissions());
        self
    }

    /// Puts a sidecar beside each server: the group has a write lease.
    #[must_use]
    pub fn with_sidecars(mut self) -> Self {
        self.sidecars = true;
        self.lab.guarded = true;
        self.spec.insert("writeLease".to_owned(), json!({ "enabled": true }));
        self
    }

    /// Puts a sidecar beside each server and leaves every setting of the group as it is by default.
    #[must_use]
    pub fn with_defaults(self) -> Self {
        let mut options = self.with_sidecars();
        options.spec.remove("failoverCooldown");
        options.spec.remove("writeLease");
        options
    }

    /// Lets each write wait until another site has received it.
    #[must_use]
    pub fn with_semi_sync(self) -> Self {
        self.with_spec("durability", json!("SemiSync"))
    }

    /// Lets all but the applications reach the first site by lines that can be cut.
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

    /// Gives the first site's sidecar a wall clock of its own, and the controllers another one.
    #[must_use]
    pub const fn with_clocks(mut self) -> Self {
        self.clocks = true;
        self
    }

    /// Runs two replicas of every program.
    #[must_use]
    pub fn with_two_replicas(mut self) -> Self {
        self.programs.extend(Program::ALL);
        self
    }

    /// Runs a program once more.
    #[must_use]
    pub fn with_replica(mut self, program: Program) -> Self {
        self.programs.push(program);
        self
    }

    fn around(lab: LabOptions) -> Self {
        let mut spec = serde_json::Map::new();
        spec.insert("failoverCooldown".to_owned(), json!("0s"));
        spec.insert("dns".to_owned(), json!({ "hostname": "orders.example.com" }));
        spec.insert("writeLease".to_owned(), json!({ "enabled": false }));
        Self {
            lab,
            namespace: "default".to_owned(),
            group: "orders".to_owned(),
            spec,
            addresses: BTreeMap::new(),
            sidecar_ports: BTreeMap::new(),
            lines: false,
            network: false,
            clocks: false,
            programs: Program::ALL.to_vec(),
            sidecars: false,
            settings: Vec::new(),
            api_faults: false,
            gates: false,
            own_users: false,
            log_filter: "info".to_owned(),
            program_dir: None,
            checkout: None,
        }
    }
}
