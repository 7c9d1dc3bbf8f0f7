//! A running group with its clients, and access to it. Every call has a time limit, because the servers may be frozen or blocked.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use bloodraven_ledger::ordered::Tables;
use bloodraven_stack::lab::{Lab, ProcessName, ProcessState, SiteOptions, SiteRole};
use bloodraven_stack::{Component, Stack, StackOptions, Storage};
use bloodraven_types::enums::Durability;
use kube::ResourceExt;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, ObjectMeta, Patch, PatchParams,
    PostParams,
};
use mysql_async::Conn;
use mysql_async::prelude::{FromRow, Queryable};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use super::plan::Plan;
use super::reader::{self, Reader};
use super::status::GroupWatch;
use super::step::Role;
use super::workload::{self, Workload};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(45);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(25);
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Room for the idle sessions, and for commits that hang after their clients have given up.
pub(super) const MAX_CONNECTIONS: u32 = 400;
/// The site that a plan can add.
const NEW_SITE: &str = "sjc";

/// Where the product under test is.
pub(super) struct Product {
    pub(super) binary_dir: PathBuf,
    pub(super) checkout: PathBuf,
    /// Whether the spec sets `rejoin: Automatic`. Otherwise the policy depends on the durability.
    pub(super) rejoins: bool,
    pub(super) is_encrypted: bool,
    pub(super) has_two_sites: bool,
}

impl Product {
    /// The options of a group with the defaults.
    pub(super) fn stack_options(&self, hint: &str) -> StackOptions {
        let mut options = StackOptions::for_tool(hint);
        options.binary_dir = Some(self.binary_dir.clone());
        options.checkout = Some(self.checkout.clone());
        options.lab.single_nats = true;
        if self.has_two_sites {
            options.with_two_sites()
        } else {
            options
        }
    }
}

/// Everything stops when this is dropped.
pub(super) struct Testbed {
    pub(super) workload: Workload,
    pub(super) reader: Reader,
    pub(super) group: GroupWatch,
    pub(super) stack: Stack,
    client: kube::Client,
    /// The one site that is not a `PrimaryCandidate`. A group of two sites has none.
    recovery_site: Mutex<Option<String>>,
    /// Bound and not listening, so that it refuses connections and no other process can get the port.
    closed_port: TcpSocket,
    /// The spec of [`NEW_SITE`], until it is added.
    spare_site: Mutex<Option<Value>>,
    pub(super) rejoins: bool,
    pub(super) loses_power: bool,
}

/// The result of a `kubectl bloodraven` command.
pub(super) struct PluginOutput {
    pub(super) succeeded: bool,
    pub(super) text: String,
}

impl Testbed {
    /// Starts a group with sidecars, guards and the write lease, and its clients.
    pub(super) async fn start(product: &Product, plan: &Plan, archives: bool) -> anyhow::Result<Self> {
        // A fenced source waits five minutes for its target by default, which would be a promised outage. A drain that runs into
        // its limit is a fault, and has to last longer than any outage that the oracles accept.
        let limits = json!({ "maxLagWait": "10s", "drainTimeout": "2m" });
        let mut options = product
            .stack_options("soak")
            .with_network()
            .with_api_faults()
            .with_own_users()
            .with_proxies(1)
            .with_spec("plannedFailover", limits);
        if let Some(durability) = plan.durability {
            options = options.with_spec("durability", json!(durability));
        }
        if archives {
            options = options.with_backup(Storage::S3);
        }
        if product.is_encrypted {
            options = options.with_encryption();
        }
        if product.rejoins {
            options = options.with_spec("replication", json!({ "rejoin": "Automatic" }));
        }
        options
            .lab
            .mysqld_config
            .push(format!("max_connections={MAX_CONNECTIONS}"));
        options.lab.power_losses = plan.loses_power && Lab::can_lose_power();
        if options.lab.power_losses != plan.loses_power {
            println!("skipped: power losses need root and a loop device, so servers are only killed");
        }
        if plan.adds_site() {
            options
                .lab
                .sites
                .push(SiteOptions::new(NEW_SITE, SiteRole::DisasterRecovery));
        }
        let stack = Box::pin(Stack::provision(options)).await?;
        // An archive belongs to one group object, and the first one may be replaced.
        stack.start_components_except(&[Component::Backup]).await?;
        let client = stack.lab().kube_client("admin").await?;
        let (mut primary, mut spare_site) = (stack.wait_until_settled().await?, None);
        if plan.adds_site() {
            // A sidecar is ready only as part of a group, and no site can be removed from one. So the group is created again.
            stack.kill_sidecar(NEW_SITE).await?;
            stack.lab().kill(&ProcessName::mysql(NEW_SITE)).await?;
            let remove_last =
                |spec: &mut Value| spare_site = spec.get_mut("sites").and_then(|sites| sites.as_array_mut()?.pop());
            recreate_group(&groups(&client, &stack), &stack.key().name, remove_last).await?;
            if plan.waits_for_replicas() {
                stack.wait_for_semi_sync().await?;
            }
            primary = stack.active_site().await?;
        }
        if archives {
            stack.start(Component::Backup).await?;
        }
        execute(&stack, &primary, &workload::schema(&stack.lab().credentials().app.user)).await?;
        execute(&stack, &primary, &reader::account(&stack)).await?;
        let tables = Tables::new("app", "ledger")?;
        with_timeout(tables.prepare(&mut connect(&stack, &primary).await?)).await?;

        let recovery_site = stack
            .lab()
            .sites()
            .iter()
            .find(|node| node.role == SiteRole::DisasterRecovery && node.site != NEW_SITE);
        let recovery_site = Mutex::new(recovery_site.map(|node| node.site.clone()));
        let closed_port = TcpSocket::new_v4()?;
        closed_port.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(Self {
            workload: Workload::start(&stack, tables),
            reader: Reader::start(&stack),
            group: GroupWatch::start(groups(&client, &stack)),
            stack,
            client,
            recovery_site,
            closed_port,
            spare_site: Mutex::new(spare_site),
            rejoins: product.rejoins,
            loses_power: plan.loses_power,
        })
    }

    /// Whether a site can lose power.
    pub(super) fn has_volumes(&self) -> bool {
        self.stack.lab().sites().iter().all(|node| node.volume().is_some())
    }

    /// Starts the spare site on an empty volume, and adds it to the spec.
    pub(super) async fn add_site(&self, role: &str) -> anyhow::Result<()> {
        self.stack.replace_volume(NEW_SITE).await?;
        let spare = self.spare_site.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut site = spare.context("the lab has no spare site")?;
        *site.get_mut("role").context("the site has no role")? = json!(role);
        let mut sites = self.site_specs()?;
        sites.push(site);
        self.patch_spec(json!({ "sites": sites })).await
    }

    pub(super) fn is_candidate(&self, name: &str) -> anyhow::Result<bool> {
        let mut sites = self.site_specs()?.into_iter();
        let has = |site: &Value, field: &str, value: &str| site.get(field).is_some_and(|own| own == value);
        Ok(sites.any(|site| has(&site, "name", name) && has(&site, "role", "PrimaryCandidate")))
    }

    fn site_specs(&self) -> anyhow::Result<Vec<Value>> {
        let group = self.group.latest();
        let sites = group.json().pointer("/spec/sites").and_then(Value::as_array);
        sites.cloned().context("the group has no sites")
    }

    pub(super) async fn start_server(&self, site: &str) -> anyhow::Result<()> {
        if self.stack.is_encrypted() {
            self.stack.add_key()?;
            self.stack.discard_staged_keys(site)?;
        }
        if self.stack.start_server(site).await? {
            println!("[{site}] was rewound");
        }
        Ok(())
    }

    pub(super) fn group_name(&self) -> &str {
        &self.stack.key().name
    }

    pub(super) fn groups(&self) -> Api<DynamicObject> {
        groups(&self.client, &self.stack)
    }

    pub(super) fn closed_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.closed_port.local_addr()?)
    }

    pub(super) fn sites(&self) -> Vec<String> {
        let has_spare = self.spare_site.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        let names = self.stack.lab().sites().iter().map(|node| node.site.clone());
        names.filter(|name| !has_spare || name != NEW_SITE).collect()
    }

    /// The site that has this role now. The primary is the site that last acknowledged a write through the Service.
    pub(super) fn site(&self, role: Role) -> anyhow::Result<String> {
        let nodes = self.stack.lab().sites();
        let primary = self.workload.last_service_commit().map(|commit| commit.site);
        let primary = primary.as_deref().or(nodes.first().map(|node| node.site.as_str()));
        let recovery_site = self.recovery_site.lock().unwrap_or_else(PoisonError::into_inner);
        let node = nodes.iter().find(|node| match role {
            Role::Primary => Some(node.site.as_str()) == primary,
            Role::Candidate => Some(node.site.as_str()) != primary && Some(&node.site) != recovery_site.as_ref(),
            Role::DisasterRecovery => Some(&node.site) == recovery_site.as_ref(),
        });
        Ok(node
            .with_context(|| format!("no site has the role {role:?}"))?
            .site
            .clone())
    }

    /// Makes this site the DR site, and all others candidates.
    pub(super) async fn set_recovery_site(&self, name: &str) -> anyhow::Result<()> {
        let mut sites = self.site_specs()?;
        for site in sites.iter_mut().filter_map(Value::as_object_mut) {
            let is_chosen = site.get("name").is_some_and(|own| own == name);
            site.insert(
                "role".to_owned(),
                json!(if is_chosen {
                    "DisasterRecovery"
                } else {
                    "PrimaryCandidate"
                }),
            );
        }
        self.patch_spec(json!({ "sites": sites })).await?;
        *self.recovery_site.lock().unwrap_or_else(PoisonError::into_inner) = Some(name.to_owned());
        Ok(())
    }

    /// Sets or removes `spec.durability`, and waits until it is in effect and the group is healthy.
    pub(super) async fn set_durability(&self, durability: Option<Durability>) -> anyhow::Result<()> {
        self.patch_spec(json!({ "durability": durability })).await?;
        self.stack.wait_until_settled().await?;
        Ok(())
    }

    async fn patch_spec(&self, spec: Value) -> anyhow::Result<()> {
        let patch = Patch::Merge(json!({ "spec": spec }));
        with_timeout(self.groups().patch(self.group_name(), &PatchParams::default(), &patch)).await?;
        Ok(())
    }

    /// Runs statements as root, in one session.
    pub(super) async fn execute(&self, site: &str, statements: &[impl AsRef<str>]) -> anyhow::Result<()> {
        execute(&self.stack, site, statements).await
    }

    pub(super) async fn query<T: FromRow + Send + 'static>(&self, site: &str, query: &str) -> anyhow::Result<Vec<T>> {
        let mut root = self.connect(site).await?;
        with_timeout(root.query(query))
            .await
            .with_context(|| format!("{query} on {site}"))
    }

    /// Opens a root session.
    pub(super) async fn connect(&self, site: &str) -> anyhow::Result<Conn> {
        connect(&self.stack, site).await
    }

    /// Waits until a site has the transactions that `source` has now. Returns whether it does.
    pub(super) async fn catch_up(&self, site: &str, source: &str) -> anyhow::Result<bool> {
        let executed = self
            .query::<String>(source, "SELECT @@GLOBAL.gtid_executed")
            .await?
            .concat();
        let wait = format!(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', {})",
            CATCH_UP_TIMEOUT.as_secs()
        );
        Ok(self.query::<u8>(site, &wait).await? == [0])
    }

    pub(super) async fn plugin(&self, arguments: &[impl AsRef<str>]) -> anyhow::Result<PluginOutput> {
        let mut command = self.stack.kubectl_command()?;
        command.arg("bloodraven").args(arguments.iter().map(AsRef::as_ref));
        let output = with_timeout(command.output())
            .await
            .context("running kubectl bloodraven")?;
        Ok(PluginOutput {
            succeeded: output.status.success(),
            text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
                .trim()
                .to_owned(),
        })
    }

    /// The output of a comparison of the sites that marks none of them. `None` if it takes too long.
    pub(super) async fn verify(&self) -> anyhow::Result<Option<String>> {
        let (password, file) = (
            &self.stack.lab().credentials().knot.password,
            self.stack.dir().join("checker-password"),
        );
        std::fs::write(&file, password)?;
        let create = format!("CREATE USER IF NOT EXISTS checker IDENTIFIED BY '{password}'");
        let primary = self.site(Role::Primary)?;
        self.execute(
            &primary,
            &[&create, "GRANT SELECT, LOCK TABLES, TRIGGER, EVENT ON *.* TO checker"],
        )
        .await?;
        self.catch_up(&self.site(Role::Candidate)?, &primary).await?;
        let mut command = self.stack.kubectl_command()?;
        command.args([
            "bloodraven",
            "verify",
            self.group_name(),
            "--dry-run",
            "--load=100",
            "--max-lag-wait=10s",
            "--user=checker",
            "--password-file",
        ]);
        let output = tokio::time::timeout(VERIFY_TIMEOUT, command.arg(file).kill_on_drop(true).output())
            .await
            .ok()
            .transpose()?;
        Ok(output.map(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
    }

    pub(super) async fn events(&self, parameters: &ListParams) -> anyhow::Result<Vec<DynamicObject>> {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Event"));
        let events: Api<DynamicObject> =
            Api::namespaced_with(self.client.clone(), &self.stack.key().namespace, &resource);
        Ok(with_timeout(events.list(parameters))
            .await
            .context("listing Events")?
            .items)
    }

    /// The resource versions of all `DataLossDetected` Events. An Event that is repeated gets a new version.
    pub(super) async fn loss_reports(&self) -> anyhow::Result<BTreeSet<String>> {
        let events = self
            .events(&ListParams::default().fields("reason=DataLossDetected"))
            .await?;
        Ok(events.iter().filter_map(ResourceExt::resource_version).collect())
    }

    /// The log files of the controllers, the sidecars and the MySQL servers, each with a unique name.
    pub(super) fn log_files(&self) -> Vec<(String, PathBuf)> {
        let is_log = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
        let entries = std::fs::read_dir(self.stack.dir()).into_iter().flatten().flatten();
        let programs = entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
        let servers = self.stack.lab().sites().iter();
        let servers = servers.map(|node| (format!("mysqld-{}.log", node.site), node.log.clone()));
        programs.filter(|(_, path)| is_log(path)).chain(servers).collect()
    }
}

/// Gives up on a call that takes too long.
pub(super) async fn with_timeout<T, E: Into<anyhow::Error>>(
    call: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T> {
    let result = tokio::time::timeout(CALL_TIMEOUT, Box::pin(call)).await;
    result
        .with_context(|| format!("no response within {CALL_TIMEOUT:?}"))?
        .map_err(Into::into)
}

/// Retries while the server runs: it may be starting, or an application's login may occupy the connection that is reserved for root.
async fn connect(stack: &Stack, site: &str) -> anyhow::Result<Conn> {
    let attempts = async {
        loop {
            let result = stack.lab().mysql(site).await;
            if result.is_ok() || stack.lab().process_state(&ProcessName::mysql(site))? == ProcessState::Stopped {
                return result;
            }
            tokio::time::sleep(CONNECT_RETRY_INTERVAL).await;
        }
    };
    with_timeout(attempts)
        .await
        .with_context(|| format!("connecting to {site}"))
}

async fn execute(stack: &Stack, site: &str, statements: &[impl AsRef<str>]) -> anyhow::Result<()> {
    let mut root = connect(stack, site).await?;
    for statement in statements.iter().map(AsRef::as_ref) {
        // The rest of a statement may contain a password.
        let start = || statement.split(' ').take(3).collect::<Vec<_>>().join(" ");
        with_timeout(root.query_drop(statement))
            .await
            .with_context(|| format!("{} on {site}", start()))?;
    }
    Ok(())
}

/// Does what a GitOps prune does: the new object has the changed spec, and no status or annotations.
pub(super) async fn recreate_group(
    groups: &Api<DynamicObject>,
    name: &str,
    change: impl FnOnce(&mut Value),
) -> anyhow::Result<()> {
    let mut group = with_timeout(groups.get(name)).await?;
    group.metadata = ObjectMeta {
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    };
    if let Some(fields) = group.data.as_object_mut() {
        fields.remove("status");
        fields.get_mut("spec").map(change);
    }
    with_timeout(groups.delete(name, &DeleteParams::default())).await?;
    with_timeout(groups.create(&PostParams::default(), &group)).await?;
    Ok(())
}

fn groups(client: &kube::Client, stack: &Stack) -> Api<DynamicObject> {
    let resource = ApiResource::erase::<bloodraven_crd::MysqlFailoverGroup>(&());
    Api::namespaced_with(client.clone(), &stack.key().namespace, &resource)
}
