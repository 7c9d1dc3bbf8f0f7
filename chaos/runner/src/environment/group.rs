//! A Compose project's group, accessed as an administrator would: through the API server, kubectl and MySQL clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::{LocalServer, Wait, kubectl};
use bloodraven_ledger::Report;
use bloodraven_stack::{FailoverRequest, GroupObject};
use bloodraven_types::annotation::{LAST_FAILOVER, PLANNED_FAILOVER, RECLONE_SITE};
use bloodraven_types::enums::{ConvergenceState, DivergentTail, Durability, EmergencyOutcome};
use bloodraven_types::group::{READY_CONDITION, SiteStatus};
use bloodraven_types::names::sidecar_certificate;
use bloodraven_types::{Group, GroupKey, PlannedFailover, RunId, SiteName, SiteState, Timestamp};
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts, OptsBuilder};
use secrecy::{ExposeSecret, SecretString};
use serde_json::{Value, json};

use super::lease::WriteLease;
use super::pods::{Pods, nats_leader};
use super::project::{Project, checked_output, docker};
use crate::clock;

/// The group of the compose file.
const GROUP: &str = "orders";
const NAMESPACE: &str = "default";
/// The applications' MySQL user.
pub const APPLICATION: &str = "app";
/// Client port of the MySQL servers.
const MYSQL_PORT: u16 = 3306;
/// The timeout for the group to reach an expected state.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of writes after which a site counts as accepting writes.
const MIN_WRITES: u64 = 20;
/// The interval between polls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The time without a renewal after which the write lease counts as abandoned: several renewal intervals.
const LEASE_ABANDON_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout for NATS to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// The length of the GTID set prefix that identifies the set.
const GTID_PREFIX_LEN: usize = 36;

/// The number of errant transactions that each site reports.
pub type ErrantCounts = BTreeMap<String, u64>;

/// Events by name, each with its latest change.
pub type Events = BTreeSet<(String, String)>;

/// Whether this durability mode is in effect on the primary.
pub fn has_durability(group: &Group, durability: Option<Durability>) -> bool {
    let semi_sync = group.status.semi_sync.as_ref();
    let in_force = semi_sync.is_some_and(|semi_sync| semi_sync.in_force.is_some());
    in_force != (durability == Some(Durability::Async))
}

/// A failover group that runs in a Compose project.
pub struct ComposeGroup<'a> {
    /// The project.
    pub project: &'a Project,
    /// The group's object.
    pub object: GroupObject,
    client: Client,
    kubeconfig: PathBuf,
    /// The applications' password.
    password: SecretString,
    /// The number of errant transactions that each site had when it was recloned.
    errant_counts: Mutex<ErrantCounts>,
}

impl<'a> ComposeGroup<'a> {
    /// Opens the group of a running project.
    pub async fn open(project: &'a Project) -> anyhow::Result<Self> {
        let kubeconfig = project.dir().join("kubeconfig");
        // Docker chose the port after the file was written.
        let text = std::fs::read_to_string(&kubeconfig).with_context(|| format!("reading {}", kubeconfig.display()))?;
        let mut content: Value = serde_json::from_str(&text).context("reading the kubeconfig")?;
        let server = content
            .pointer_mut("/clusters/0/cluster/server")
            .context("the kubeconfig names no server")?;
        *server = format!("https://{}", project.published_address("kube-apiserver", "6443")?).into();
        bloodraven_lab::write_private(&kubeconfig, content.to_string().as_bytes())?;
        let client = bloodraven_lab::kube_client(&kubeconfig).await?;
        let password = project.volume("client")?.join("mysql-password");
        let password = std::fs::read_to_string(&password)
            .with_context(|| format!("reading {} (requires root)", password.display()))?;
        Ok(Self {
            project,
            object: GroupObject::of(client.clone(), NAMESPACE, GROUP),
            client,
            kubeconfig,
            password: SecretString::from(password.trim_end()),
            errant_counts: Mutex::default(),
        })
    }

    /// The pods with their present labels.
    pub async fn pods(&self) -> anyhow::Result<Pods> {
        let wait = Wait::new("a NATS leader of the failover stream", ELECTION_TIMEOUT).every(POLL_INTERVAL);
        let leader = loop {
            match nats_leader(self.project) {
                Some(leader) => break leader,
                None => wait.retry().await?,
            }
        };
        Pods::list(&self.client, NAMESPACE, &leader).await
    }

    /// The applications' password.
    pub fn password(&self) -> SecretString {
        self.password.clone()
    }

    /// Returns the address of a site's server on the network that only the site's local clients use.
    pub fn own_address(&self, site: &str) -> anyhow::Result<SocketAddr> {
        let network = self.project.scoped_name(site);
        let template = format!("{{{{(index .NetworkSettings.Networks {network:?}).IPAddress}}}}");
        let response =
            self.project
                .query_cached(&["inspect", "--format", &template, &self.project.container(site)?])?;
        let address = response
            .trim()
            .parse()
            .with_context(|| format!("{site} has no address in {network}: {response}"))?;
        Ok(SocketAddr::new(address, MYSQL_PORT))
    }

    /// Returns the connection options of a site's local clients.
    pub fn client_opts(&self, site: &str) -> anyhow::Result<Opts> {
        let address = self.own_address(site)?;
        let options = OptsBuilder::default()
            .ip_or_hostname(address.ip().to_string())
            .tcp_port(address.port())
            .user(Some(APPLICATION))
            .pass(Some(self.password.expose_secret()))
            .prefer_socket(false);
        Ok(options.into())
    }

    /// Opens a session as the application user.
    pub async fn application(&self, site: &str) -> Result<Conn, mysql_async::Error> {
        let conn_opts = self.client_opts(site);
        Conn::new(conn_opts.map_err(|error| mysql_async::Error::Other(error.into()))?).await
    }

    /// A session as root.
    pub async fn root(&self, site: &str) -> anyhow::Result<Conn> {
        let socket = self.socket(site)?;
        Ok(LocalServer { site, socket: &socket }.connect().await?)
    }

    /// Returns the path of the socket through which root connects to a site's server.
    pub fn socket(&self, site: &str) -> anyhow::Result<PathBuf> {
        Ok(self.project.volume(&format!("socket-{site}"))?.join("mysqld.sock"))
    }

    /// The name that the certificate of a site's sidecar carries.
    pub fn sidecar_name(&self, site: &str) -> String {
        sidecar_certificate(&GroupKey::new(NAMESPACE, GROUP), &site.into())
    }

    /// Changes the group's spec, as `kubectl patch` does.
    pub fn patch(&self, spec: &Value) -> anyhow::Result<()> {
        let patch = json!({ "spec": spec }).to_string();
        self.kubectl(&["patch", "mysqlfailovergroup", GROUP, "--type=merge", "--patch", &patch])
    }

    /// Applies the runbook's fix for a failover time that clock skew has put in the future. Planned failovers are
    /// rejected until that time.
    pub(crate) async fn correct_failover_time(&self) -> anyhow::Result<()> {
        let last = self.object.read().await?.status.last_failover;
        let now = Timestamp::new(clock::now()).whole_seconds();
        if last.is_none_or(|last| last.time <= now) {
            return Ok(());
        }
        println!("the last failover time is in the future; correcting it as the runbook describes");
        self.kubectl(&["annotate", "mysqlfailovergroup", GROUP, &format!("{LAST_FAILOVER}-")])?;
        let patch = format!("--patch={}", json!({ "status": { "lastFailover": { "time": now } } }));
        self.kubectl(&["patch", "mfg", GROUP, "--subresource=status", "--type=merge", &patch])
    }

    /// Sets or removes `spec.durability`, and waits until it is in effect.
    pub async fn set_durability(&self, durability: Option<Durability>) -> anyhow::Result<()> {
        if self.object.read().await?.spec.durability != durability {
            self.patch(&json!({ "durability": durability }))?;
        }
        let is_in_force = |group: &Group| has_durability(group, durability);
        self.wait_until("the group's durability", is_in_force).await.map(drop)
    }

    /// Watches the group until the condition holds.
    pub async fn wait_until(&self, what: &str, holds: impl FnMut(&Group) -> bool) -> anyhow::Result<Group> {
        Ok(self.object.wait_until(what, WAIT_TIMEOUT, holds).await?)
    }

    /// Waits for `status.activeSite`, which is absent between a promotion and the topology manager's next probes.
    pub(crate) async fn wait_for_active_site(&self) -> anyhow::Result<SiteName> {
        let group = self
            .wait_until("an active site", |group| group.status.active_site.is_some())
            .await?;
        group.status.active_site.context("the group has no primary")
    }

    /// The group's write lease.
    pub fn write_lease(&self) -> WriteLease {
        WriteLease::of(self.client.clone(), NAMESPACE, GROUP)
    }

    /// Waits until no sidecar renews the write lease any more.
    pub async fn wait_until_lease_abandoned(&self) -> anyhow::Result<()> {
        let lease = self.write_lease();
        let wait = Wait::new("renewals of the write lease to stop", WAIT_TIMEOUT).every(POLL_INTERVAL);
        let mut seen = (None, Instant::now());
        while seen.1.elapsed() < LEASE_ABANDON_TIMEOUT {
            let term = lease.read().await?;
            if term != seen.0 {
                seen = (term, Instant::now());
            }
            wait.retry().await?;
        }
        Ok(())
    }

    /// Waits until one site accepts writes and all others replicate from it and have caught up. Reclones any site that
    /// has errant transactions.
    pub async fn wait_for_all_replicas(&self, sites: &[&str]) -> anyhow::Result<()> {
        let wait = Wait::new("the replicas", WAIT_TIMEOUT).every(POLL_INTERVAL);
        while let Err(error) = self.wait_for_replicas(sites).await {
            // Retry, because a server may be starting or the primary may have moved.
            wait.retry().await.or(Err(error))?;
        }
        Ok(())
    }

    async fn wait_for_replicas(&self, sites: &[&str]) -> anyhow::Result<()> {
        let has_primary = |group: &Group| group.status.active_site.is_some();
        let group = self.wait_until("a primary", has_primary).await?;
        let primary = group.status.active_site.context("no site is the primary")?;
        let primary = primary.as_str();
        let others: Vec<&str> = sites.iter().copied().filter(|site| *site != primary).collect();
        // Right after a failover, the status may still name the former primary while the awaited site already accepts
        // writes.
        let has_moved = |group: &Group| {
            group
                .status
                .active_site
                .as_ref()
                .is_some_and(|now| now.as_str() != primary)
        };
        // Handle sites that are never promoted first: a site cannot be recloned while another still replicates from it.
        for site in others.iter().rev() {
            self.wait_for_rejoin_unless(site, has_moved).await?;
        }
        let has_parted = |group: &Group| others.iter().any(|site| errant_gtids(group, site).is_some());
        let found = |group: &Group| is_ready(group) || has_moved(group) || has_parted(group);
        let group = self
            .object
            .wait_until("the group being ready", WAIT_TIMEOUT, found)
            .await?;
        if has_moved(&group) || has_parted(&group) {
            bail!("the status was stale: {primary} is no longer the primary");
        }
        self.wait_for_catch_up(primary, &others).await
    }

    /// Waits until one site accepts writes and every replica that a failover may need replicates from it.
    pub async fn wait_until_ready(&self) -> anyhow::Result<()> {
        self.object
            .wait_until("the group being ready", WAIT_TIMEOUT, is_ready)
            .await?;
        Ok(())
    }

    /// Requests a planned failover by annotation, and returns the completed run.
    pub async fn planned_failover(&self, to: &str) -> anyhow::Result<PlannedFailover> {
        let asked = self.request_failover(to).await?;
        self.wait_for_run(&asked).await
    }

    /// Requests a planned failover without waiting for it.
    pub async fn request_failover(&self, to: &str) -> anyhow::Result<FailoverRequest> {
        let before = self.object.read().await?.run().map(|run| run.run_id);
        self.annotate(&format!("{PLANNED_FAILOVER}={to}"))?;
        Ok(FailoverRequest { before })
    }

    /// Waits for a requested run to complete, and returns it.
    pub async fn wait_for_run(&self, asked: &FailoverRequest) -> anyhow::Result<PlannedFailover> {
        let has_ended = |group: &Group| asked.has_ended(group);
        let group = self
            .object
            .wait_until("the end of the run", WAIT_TIMEOUT, has_ended)
            .await?;
        asked
            .run(&group)
            .cloned()
            .context("the group's status has no planned failover")
    }

    /// Returns the ID of the latest emergency failover.
    pub async fn latest_emergency_id(&self) -> anyhow::Result<Option<RunId>> {
        Ok(self.object.read().await?.status.emergency.map(|run| run.run_id))
    }

    /// Waits until an emergency failover later than `before` has promoted `site`, and the site accepts the client's
    /// writes.
    pub async fn wait_for_promotion(&self, before: Option<RunId>, site: &str) -> anyhow::Result<()> {
        let has_promoted = |group: &Group| {
            let run = group
                .status
                .emergency
                .as_deref()
                .filter(|run| Some(run.run_id) != before);
            run.is_some_and(|run| {
                let outcome = run.result.as_ref().map(|result| result.outcome);
                let target = run.target_site.as_ref().map(ToString::to_string);
                outcome == Some(EmergencyOutcome::Promoted) && target.as_deref() == Some(site)
            })
        };
        let what = format!("an emergency failover to {site}");
        self.object.wait_until(&what, WAIT_TIMEOUT, has_promoted).await?;
        self.await_writes(site).await
    }

    /// Waits until a lost site replicates from the primary again. Requests a reclone if the site has errant
    /// transactions.
    pub async fn wait_for_rejoin(&self, site: &str) -> anyhow::Result<()> {
        self.wait_for_rejoin_unless(site, |_| false).await?;
        self.wait_until_ready().await
    }

    /// Like `wait_for_rejoin`, but gives up once `in_vain` holds.
    async fn wait_for_rejoin_unless(&self, site: &str, in_vain: impl Fn(&Group) -> bool) -> anyhow::Result<()> {
        // A recloned site replicates before its reclone is recorded as complete, and until then a request for another
        // site is rejected.
        let can_reclone = |group: &Group| {
            let running = group
                .status
                .reclone
                .as_deref()
                .filter(|reclone| !reclone.phase.is_terminal());
            needs_reclone_request(group, site) && running.is_none_or(|reclone| reclone.site.as_str() == site)
        };
        let found = |group: &Group| is_replicating(group, site) || can_reclone(group) || in_vain(group);
        let group = self.wait_until(&format!("{site} being back"), found).await?;
        if let Some(request) = reclone_request(&group, site) {
            self.annotate(&request)?;
            self.record_errant_count(site, errant_counts(&group).remove(site).unwrap_or_default());
            let found = |group: &Group| is_replicating(group, site) || in_vain(group);
            self.wait_until(&format!("{site} replicating after its reclone"), found)
                .await?;
        }
        Ok(())
    }

    fn record_errant_count(&self, site: &str, errant: u64) {
        let mut errant_counts = self.errant_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let known = errant_counts.entry(site.to_owned()).or_default();
        // The same errant transactions are reported repeatedly until the clone starts.
        *known = errant.max(*known);
    }

    /// Returns and resets the errant transaction counts of the sites that were recloned.
    pub fn take_errant_counts(&self) -> ErrantCounts {
        std::mem::take(&mut *self.errant_counts.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Every Event with this reason.
    pub async fn events(&self, reason: &str) -> anyhow::Result<Events> {
        let api: Api<Event> = Api::namespaced(self.client.clone(), NAMESPACE);
        let all = api.list(&ListParams::default()).await.context("listing events")?;
        let chosen = all.into_iter().filter(|event| event.reason.as_deref() == Some(reason));
        let named = chosen.map(|event| {
            let version = event.metadata.resource_version.unwrap_or_default();
            (event.metadata.name.unwrap_or_default(), version)
        });
        Ok(named.collect())
    }

    /// Waits until the site's server has accepted more writes.
    pub async fn await_writes(&self, site: &str) -> anyhow::Result<()> {
        let wait = Wait::new(format!("{site} to accept {MIN_WRITES} writes"), WAIT_TIMEOUT).every(POLL_INTERVAL);
        let mut first = None;
        loop {
            // The client creates its table at startup.
            if let Ok(count) = self.count_rows(site).await
                && count >= *first.get_or_insert(count) + MIN_WRITES
            {
                return Ok(());
            }
            wait.retry().await?;
        }
    }

    /// Waits until the replicas have applied all of the primary's transactions.
    pub async fn wait_for_catch_up(&self, primary: &str, replicas: &[&str]) -> anyhow::Result<()> {
        let set = self
            .query(primary, "SELECT REPLACE(@@GLOBAL.gtid_executed, '\\n', '')")
            .await?;
        let wait = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', 1)", set.trim());
        let began = Instant::now();
        for site in replicas {
            while self.query(site, &wait).await? != "0" {
                if began.elapsed() > WAIT_TIMEOUT {
                    bail!("{site} has not caught up with {primary} after {WAIT_TIMEOUT:?}");
                }
            }
        }
        Ok(())
    }

    /// Compares the acknowledged writes with the servers' data. The clients must have stopped.
    pub fn verify_writes(&self) -> anyhow::Result<Report> {
        let name = self.project.scoped_name("judge");
        // Exit status 1 means that the ledger is not clean, which the report also states.
        let verified = self
            .project
            .compose(["run", "-T", "--no-deps", "--name", &name, "judge"]);
        let report = self.project.dir().join("report.json");
        let from = format!("{name}:/ledger/report.json");
        let copied = docker(["cp".as_ref(), from.as_ref(), report.as_os_str()]);
        docker(["rm", "--force", &name])?;
        if copied.is_err() {
            verified.context("the ledger produced no report")?;
        }
        copied?;
        let text = std::fs::read_to_string(&report).with_context(|| format!("reading {}", report.display()))?;
        serde_json::from_str(&text).context("reading the ledger's report")
    }

    async fn count_rows(&self, site: &str) -> anyhow::Result<u64> {
        let response = self.query(site, "SELECT COUNT(*) FROM app.ledger").await?;
        response
            .parse()
            .with_context(|| format!("unexpected response from {site}: {response}"))
    }

    /// Queries a site's server as root for a single value.
    async fn query(&self, site: &str, query: &str) -> anyhow::Result<String> {
        let mut session = self.root(site).await?;
        let value = session.query_first(query).await?;
        session.disconnect().await?;
        value.with_context(|| format!("{site} returned no row for {query}"))
    }

    /// Annotates the group and prints the equivalent kubectl command.
    pub fn annotate(&self, annotation: &str) -> anyhow::Result<()> {
        println!("$ kubectl annotate mysqlfailovergroup {GROUP} {annotation}");
        self.kubectl(&["annotate", "--overwrite", "mysqlfailovergroup", GROUP, annotation])
    }

    fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(kubectl().context("kubectl is not installed: cargo xtask lab install kube")?);
        command.arg("--kubeconfig").arg(&self.kubeconfig).args(arguments);
        checked_output("kubectl", command.output().context("running kubectl")?).map(drop)
    }
}

/// Whether the group reports that it is ready.
pub fn is_ready(group: &Group) -> bool {
    let mut conditions = group.status.conditions.iter();
    conditions.any(|condition| condition.kind == READY_CONDITION && condition.status == "True")
}

fn is_replicating(group: &Group, name: &str) -> bool {
    status(group, name).is_some_and(|site| {
        site.state == SiteState::ReadOnly
            && site.replicating
            && site.source_convergence_state == Some(ConvergenceState::Converged)
    })
}

/// Whether a site has errant transactions. By default it must discard a tail that was never acknowledged without a request.
fn needs_reclone_request(group: &Group, site: &str) -> bool {
    let is_default = group.spec.durability.is_none() && group.spec.replication.rejoin.is_none();
    let tail = status(group, site).and_then(|status| status.divergent_tail);
    errant_gtids(group, site).is_some() && !(is_default && tail == Some(DivergentTail::NeverAcknowledged))
}

/// Returns the annotation that requests a reclone of a site, if the site needs one.
pub fn reclone_request(group: &Group, site: &str) -> Option<String> {
    let set = errant_gtids(group, site).filter(|_| needs_reclone_request(group, site))?;
    println!("{site} has errant transactions {set}; requesting a reclone");
    let prefix = set.get(..GTID_PREFIX_LEN).unwrap_or(&set);
    Some(format!("{RECLONE_SITE}={site}:gtidPrefix={prefix}"))
}

/// Returns the number of errant transactions that each site reports.
pub fn errant_counts(group: &Group) -> ErrantCounts {
    let counted = |site: &SiteStatus| {
        let count = site.divergent_transaction_count.filter(|count| *count > 0)?;
        Some((site.name.clone(), count))
    };
    group.status.sites.iter().filter_map(counted).collect()
}

/// Returns a site's errant GTID set.
fn errant_gtids(group: &Group, name: &str) -> Option<String> {
    let site = status(group, name)?;
    site.divergent_gtid.clone().filter(|set| !set.is_empty())
}

fn status<'a>(group: &'a Group, name: &str) -> Option<&'a SiteStatus> {
    group.status.sites.iter().find(|site| site.name == name)
}
