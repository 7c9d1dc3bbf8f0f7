//! The stack lifecycle: start, settle and tear down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bloodraven_bus::Connection;
use bloodraven_lab::{Account, HttpFaultProxy, Lab, ServiceProxy, TimedOut};
use bloodraven_types::cache::CachePhase;
use bloodraven_types::{Group, GroupKey};
use futures::future::{join_all, try_join_all};

use crate::cache_objects;
use crate::error::StackError;
use crate::files;
use crate::gate::Gate;
use crate::group::GroupObject;
use crate::lines::SiteLinks;
use crate::log_check::LogCheck;
use crate::logs::LogLine;
use crate::network::Network;
use crate::options::StackOptions;
use crate::process::{Plan, Process};
use crate::program::Component;
use crate::storage::Archive;
use crate::timeline;
use crate::users;

/// Time allowed for the controllers to report the first site as active and label its pod.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The namespace of the controllers and their leader election Leases, as in the manifests.
const SYSTEM_NAMESPACE: &str = "bloodraven-system";

/// The simulated host whose wall clock the controllers use.
pub const CONTROLLERS: &str = "controllers";

/// The simulated host whose wall clock the first site's sidecar uses.
pub const FIRST_SIDECAR: &str = "first-sidecar";

/// A running stack. Dropping it stops everything, and fails a test whose logs have an error or a secret.
#[derive(Debug)]
pub struct Stack {
    // Fields are dropped in this order. The controllers would log errors without their servers.
    pub(crate) log_check: LogCheck,
    pub(crate) processes: Mutex<BTreeMap<Component, Vec<Slot>>>,
    /// Keyed by site.
    pub(crate) sidecars: Mutex<BTreeMap<String, Slot>>,
    proxy: ServiceProxy,
    api_faults: Option<HttpFaultProxy>,
    pub(crate) lines: Option<SiteLinks>,
    pub(crate) network: Option<Network>,
    cache_proxy: Option<ServiceProxy>,
    /// Keyed by site.
    gates: BTreeMap<String, Gate>,
    bus: Connection,
    pub(crate) archive: Option<Archive>,
    pub(crate) group: GroupObject,
    pub(crate) key: GroupKey,
    pub(crate) binary_dir: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) lab: Lab,
}

/// One replica of a component.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) plan: Plan,
    pub(crate) process: Option<Process>,
}

impl Stack {
    /// Starts the lab, applies the manifests, creates the pods and the group, and starts the components. Returns when
    /// the first site is active and its pod has the primary label. A test's semi-synchronous group has also settled.
    ///
    /// # Errors
    /// If a component is not installed or built, or fails to start. The error includes its log tail.
    pub async fn up(options: StackOptions) -> Result<Self, StackError> {
        let is_test = options.is_test;
        let stack = Box::pin(Self::provision(options)).await?;
        stack.start_components().await?;
        // Enabling semi-sync restarts the receivers, which a test's first step could meet.
        if is_test && stack.read_group().await?.spec.wait_count().is_some() {
            Box::pin(stack.wait_until_settled()).await?;
        }
        Ok(stack)
    }

    /// Starts the servers and creates the pods and the group, so that a test can modify them before [`Stack::start_components`].
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn provision(mut options: StackOptions) -> Result<Self, StackError> {
        let checkout = options.checkout.clone().map_or_else(files::checkout, Ok)?;
        let program_dir = options
            .binary_dir
            .clone()
            .unwrap_or_else(|| files::binary_dir(&checkout));
        for program in &options.programs {
            check_built(&program_dir.join(program.name()))?;
        }
        let mut lab = options.lab.clone();
        lab.mysqld_wrapper = options.encrypted.then(|| crate::keyring_wrapper::script(&program_dir));
        let lab = lab
            .with_manifests(checkout.join("k8s/crds"))
            .with_manifests(checkout.join("k8s/rbac"))
            .with_manifests(checkout.join("k8s/optional/cache-password.yaml"))
            .with_manifests(checkout.join("k8s/optional/group-credentials.yaml"));
        let lab = Box::pin(Lab::up(lab)).await?;
        lab.create_pods(&options.namespace, &options.group).await?;
        let cache_proxy = cache_objects::create(&lab, &options).await?;
        let lines = SiteLinks::start(&lab, &mut options).await?;
        let network = Network::start(&lab, &mut options).await?;
        let gates = start_gates(&lab, &mut options).await?;
        let group = GroupObject::create(lab.kube_client("admin").await?, &lab, &options).await?;
        let proxy = lab.service_proxy(&options.namespace, &options.group, "primary").await?;
        let api_faults = if options.api_faults {
            Some(lab.api_fault_proxy().await?)
        } else {
            None
        };
        let bus = timeline::connect_to(&lab).await?;
        let dir = lab.dir().join("programs");
        std::fs::create_dir_all(&dir).map_err(|source| StackError::io("create", &dir, source))?;
        let key = GroupKey::new(options.namespace.clone(), options.group.clone());
        let mut stack = Self {
            log_check: LogCheck::default(),
            processes: Mutex::default(),
            sidecars: Mutex::default(),
            proxy,
            api_faults,
            lines,
            network,
            cache_proxy,
            gates,
            bus,
            archive: None,
            group,
            key,
            binary_dir: program_dir,
            dir,
            lab,
        };
        if options.sidecars {
            stack.create_certificates()?;
        }
        if let Some(storage) = &options.storage {
            stack.archive = Some(stack.prepare_archive(storage).await?);
        }
        stack.write_configurations(&options)?;
        if options.sidecars {
            check_built(&stack.binary_dir.join(Component::Sidecar.name()))?;
            stack.plan_sidecars(&options)?;
        }
        stack.log_check.logs = stack.log_files();
        stack.log_check.unchecked = options.is_test.then(|| Lab::attach_to(stack.lab.dir())).transpose()?;
        Ok(stack)
    }

    /// Starts the sidecars and then the controllers. Returns when the first site is active and its pod has the primary
    /// label.
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn start_components(&self) -> Result<(), StackError> {
        self.start_components_except(&[]).await
    }

    /// Like [`Stack::start_components`], but leaves some to [`Stack::start`].
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn start_components_except(&self, later: &[Component]) -> Result<(), StackError> {
        let is_standby = self.read_group().await?.spec.source.is_some();
        if self.start_sidecars().await? && !is_standby {
            self.lab.make_first_writable().await?;
        }
        let programs: BTreeSet<Component> = self
            .lock()
            .keys()
            .copied()
            .filter(|program| !later.contains(program))
            .collect();
        try_join_all(programs.iter().map(|program| self.start(*program))).await?;
        if programs.contains(&Component::TopologyManager) && programs.contains(&Component::Publisher) {
            self.wait_for_first_primary().await?;
        }
        Ok(())
    }

    /// Replaces a component's binary from its next start, and the archiver's also for [`Stack::extract`]. `None` is the stack's own.
    pub fn replace_program(&self, program: Component, path: Option<&Path>) {
        let own = self.binary_dir.join(program.name());
        for slot in self.lock().get_mut(&program).into_iter().flatten() {
            path.unwrap_or(&own).clone_into(&mut slot.plan.path);
        }
    }

    /// The servers.
    #[must_use]
    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// The directory of the components' configuration and logs. It is removed with the stack.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The group's namespace and name.
    #[must_use]
    pub fn key(&self) -> &GroupKey {
        &self.key
    }

    /// A connection to the bus.
    #[must_use]
    pub fn bus(&self) -> &Connection {
        &self.bus
    }

    /// The address of the primary's Service: new connections go to whichever pod has the label.
    #[must_use]
    pub fn service(&self) -> SocketAddr {
        self.proxy.address()
    }

    /// The relay behind [`Stack::service`].
    #[must_use]
    pub fn proxy(&self) -> &ServiceProxy {
        &self.proxy
    }

    /// The fault proxy in front of the API server. Rules identify a controller by [`Component::name`].
    ///
    /// # Errors
    /// If the stack was created without [`StackOptions::with_api_faults`].
    pub fn api_faults(&self) -> Result<&HttpFaultProxy, StackError> {
        self.api_faults.as_ref().ok_or(StackError::NoFaultProxy)
    }

    /// The first site's network links.
    ///
    /// # Errors
    /// If the stack was created without [`StackOptions::with_lines`].
    pub fn site_links(&self) -> Result<&SiteLinks, StackError> {
        self.lines.as_ref().ok_or(StackError::NoLinks)
    }

    /// The links of all sites.
    ///
    /// # Errors
    /// If the stack was created without [`StackOptions::with_network`].
    pub fn network(&self) -> Result<&Network, StackError> {
        self.network.as_ref().ok_or(StackError::NoNetwork)
    }

    /// The relay in front of a site's admin port.
    ///
    /// # Errors
    /// If the stack was created without [`StackOptions::with_gates`].
    pub fn gate(&self, site: &str) -> Result<&Gate, StackError> {
        self.gates.get(site).ok_or(StackError::NoGate)
    }

    /// The address of the cache Service, or `None` if there are no caches.
    #[must_use]
    pub fn cache_service(&self) -> Option<SocketAddr> {
        self.cache_proxy.as_ref().map(ServiceProxy::address)
    }

    /// The address that the cache Service currently routes new connections to.
    #[must_use]
    pub fn cache_target(&self) -> Option<SocketAddr> {
        self.cache_proxy.as_ref().and_then(ServiceProxy::target)
    }

    /// Shuts down the controllers gracefully, then tears down the servers.
    ///
    /// # Errors
    /// If a component logged an error, exited unexpectedly or did not stop in time. Everything is still torn down.
    pub async fn down(self) -> Result<(), StackError> {
        self.down_ignoring(|_| false).await
    }

    /// Like [`Stack::down`], but ignores logged errors for which `expected` returns `true`.
    ///
    /// # Errors
    /// As [`Stack::down`].
    pub async fn down_ignoring(mut self, expected: impl Fn(&LogLine) -> bool) -> Result<(), StackError> {
        self.log_check.unchecked = None;
        let running: Vec<Component> = Component::ALL
            .into_iter()
            .chain([Component::Backup])
            .filter(|program| !self.pids(*program).is_empty())
            .collect();
        let stopped = join_all(running.into_iter().map(|program| self.stop(program))).await;
        let errors: Vec<String> = self
            .errors()
            .into_iter()
            .filter(|line| !expected(line))
            .map(|line| line.to_string())
            .collect();
        let Self {
            processes,
            sidecars,
            proxy,
            cache_proxy,
            lab,
            ..
        } = self;
        drop((processes, sidecars, proxy, cache_proxy));
        lab.down()?;
        if !errors.is_empty() {
            return Err(StackError::UnexpectedErrors(errors.join("\n")));
        }
        stopped.into_iter().collect()
    }

    /// Writes each controller's configuration.
    fn write_configurations(&self, options: &StackOptions) -> Result<(), StackError> {
        let environment = if options.clocks {
            self.lab.wall_clock(CONTROLLERS)?.environment()
        } else {
            Vec::new()
        };
        let mut processes = self.lock();
        for &program in &options.programs {
            let slots = processes.entry(program).or_default();
            let instance = format!("{program}-{}", slots.len());
            let file = self.dir.join(format!("{instance}.toml"));
            files::write_private(&file, &self.configuration(program, &instance, options)?)?;
            let mut arguments = vec!["--config".to_owned(), file.to_string_lossy().into_owned()];
            for (_, key, value) in options.settings.iter().filter(|(of, _, _)| *of == program) {
                arguments.extend(["--set".to_owned(), format!("{key}={value}")]);
            }
            let log = self.dir.join(format!("{instance}.log"));
            let path = self.binary_dir.join(program.name());
            let environment = if program == Component::Backup {
                self.backup_environment()?
            } else {
                environment.clone()
            };
            slots.push(Slot {
                plan: Plan {
                    program,
                    path,
                    arguments,
                    environment,
                    log,
                },
                process: None,
            });
        }
        Ok(())
    }

    fn configuration(&self, program: Component, instance: &str, options: &StackOptions) -> Result<String, StackError> {
        // A JSON string is a valid TOML basic string.
        let text = |value: &str| serde_json::Value::from(value).to_string();
        let credentials = self.lab.credentials();
        let urls: Vec<String> = self
            .lab
            .nats_nodes()
            .iter()
            .map(|node| text(&format!("nats://{}", node.address())))
            .collect();
        let mut kubeconfig = self.lab.kubeconfig(program.name())?;
        if let Some(proxy) = &self.api_faults {
            let through = self.dir.join(format!("{instance}.kubeconfig"));
            proxy.write_kubeconfig(&kubeconfig, program.name(), &through)?;
            kubeconfig = through;
        }
        let account = |user: &str, password: &str, account: &Account| {
            format!(
                "{user} = {}\n{password} = {}\n",
                text(&account.user),
                text(&account.password)
            )
        };
        let (bus, mysql) = if options.own_users && program != Component::Proxy {
            users::credential_config(&self.lab, &self.dir, program)?
        } else {
            let own = if program == Component::Proxy {
                &credentials.proxy
            } else {
                &credentials.bloodraven
            };
            let controllers = account("user", "password", own);
            let replication = account("replication-user", "replication-password", &credentials.replication);
            (
                account("user", "password", &credentials.nats),
                controllers + &replication,
            )
        };
        Ok([
            format!("instance = {}\n", text(instance)),
            format!("[bus]\nurls = [{}]\n", urls.join(", ")),
            bus,
            format!("[kubernetes]\nkubeconfig = {}\n", text(&kubeconfig.to_string_lossy())),
            format!("namespace = {}\n", text(&options.namespace)),
            format!("[leader]\nnamespace = {}\n", text(SYSTEM_NAMESPACE)),
            "[admin]\naddress = \"127.0.0.1:0\"\n".to_owned(),
            format!(
                "[log]\nformat = \"json\"\nfilter = {}\n[mysql]\n",
                text(&options.log_filter)
            ),
            mysql,
            if options.sidecars && program == Component::TopologyManager {
                self.sidecars_section()
            } else if program == Component::Backup {
                self.backup_section(instance, options.sidecars)?
            } else {
                String::new()
            },
        ]
        .concat())
    }

    /// Waits until the first site is active and the Service routes to it.
    async fn wait_for_first_primary(&self) -> Result<(), StackError> {
        let first = self.lab.sites().first().map(|node| (node.site.clone(), node.address()));
        let Some((site, address)) = first else { return Ok(()) };
        let active = |group: &Group| {
            group
                .status
                .active_site
                .as_ref()
                .is_some_and(|active| active.as_str() == site)
        };
        self.wait_until(&format!("{site} to become active"), SETTLE_TIMEOUT, active)
            .await?;
        let started = Instant::now();
        let mut target = self.proxy.watch_target();
        let led = tokio::time::timeout(SETTLE_TIMEOUT, target.wait_for(|target| *target == Some(address))).await;
        match led {
            Ok(Ok(_)) => self.wait_for_caches().await,
            Ok(Err(_)) | Err(_) => Err(StackError::from(TimedOut {
                what: format!("the primary's label on {site}'s pod"),
                waited: started.elapsed(),
                last: Some(format!("the Service routes to {:?}", self.proxy.target())),
            })),
        }
    }

    /// Waits until the caches, if any, are reported ready.
    async fn wait_for_caches(&self) -> Result<(), StackError> {
        if self.cache_proxy.is_none() || self.pids(Component::DragonflyPromoter).is_empty() {
            return Ok(());
        }
        let healthy = |group: &Group| {
            let status = group.status.dragonfly.as_deref();
            status.is_some_and(|status| status.phase == CachePhase::Ready)
        };
        self.wait_until("healthy caches", SETTLE_TIMEOUT, healthy)
            .await
            .map(drop)
    }
}

/// Starts the gates, if enabled, and routes the group's admin connections through them.
async fn start_gates(lab: &Lab, options: &mut StackOptions) -> Result<BTreeMap<String, Gate>, StackError> {
    let mut gates = BTreeMap::new();
    for node in lab.sites().iter().filter(|_| options.gates) {
        let own = (node.address(), node.admin_address());
        let (client, administrative) = options.addresses.get(&node.site).copied().unwrap_or(own);
        let gate = Gate::open(administrative)
            .await
            .map_err(|source| StackError::io("open a gate in", lab.dir(), source))?;
        options.addresses.insert(node.site.clone(), (client, gate.address()));
        gates.insert(node.site.clone(), gate);
    }
    Ok(gates)
}

fn check_built(path: &Path) -> Result<(), StackError> {
    if path.is_file() {
        Ok(())
    } else {
        Err(StackError::NotBuilt { path: path.to_owned() })
    }
}
