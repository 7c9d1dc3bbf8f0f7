//! The lab lifecycle: plan, start, attach, detach and tear down.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::try_join_all;

use crate::error::LabError;
use crate::files;
use crate::install::{ExtractedTree, mysql_template_of};
use crate::manifests;
use crate::options::LabOptions;
use crate::plan;
use crate::ports;
use crate::power;
use crate::process::{self, ExitCell, POLL_INTERVAL, ProcessId, ProcessName, ProcessSpec, ProcessState};
use crate::servers::mysql_setup::{LocalServer, Source};
use crate::servers::{knot, kube, mysql, nats, s3, valkey};
use crate::state::{self, Credentials, LabState, MysqlNode};
use crate::status::{LabStatus, ProcessStatus};
use crate::wait::Wait;

/// Time allowed for a server to become ready. A loaded machine needs much of it.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A set of real servers, started by [`Lab::up`]. Dropping the value that started the lab removes all of its processes
/// and files. [`Lab::detach`] keeps the lab running, and [`Lab::attach`] finds it from any process.
#[derive(Debug)]
pub struct Lab {
    pub(crate) dir: PathBuf,
    pub(crate) state: LabState,
    owned: bool,
    exits: Mutex<HashMap<ProcessName, ExitCell>>,
    shared_kube: Option<Box<SharedKube>>,
}

/// The exclusive use of a shared API server.
#[derive(Debug)]
pub(crate) struct SharedKube {
    pub(crate) lab: Lab,
    pub(crate) _lock: File,
}

impl Lab {
    /// Starts every server that is not borrowed.
    pub(crate) async fn start_servers(options: &LabOptions, shared_kube: Option<SharedKube>) -> Result<Self, LabError> {
        let mut lab = Self::create(options)?;
        let dir = lab.dir.clone();
        let credentials = lab.state.credentials.clone();
        let mut planned_options = options.clone();
        planned_options.kube &= shared_kube.is_none();
        lab.state = run_blocking(move || plan::plan(&dir, &planned_options, credentials)).await?;
        if let Some(shared) = shared_kube {
            lab.state.kube.clone_from(&shared.lab.state.kube);
            lab.state.processes.extend_from_slice(&shared.lab.state.processes);
            lab.shared_kube = Some(Box::new(shared));
        }
        lab.state.write(&lab.dir)?;
        let kube = lab.start_kube(options);
        tokio::try_join!(
            lab.start_mysql(options),
            lab.start_nats(),
            lab.start_valkey(),
            lab.start_if_planned(ProcessName::Knot),
            lab.start_if_planned(ProcessName::S3),
            Box::pin(kube)
        )?;
        tracing::info!(lab = lab.name(), dir = %lab.dir.display(), "lab is up");
        Ok(lab)
    }

    /// Attaches to a lab that this or another process started. Dropping the returned value does not affect the lab.
    ///
    /// # Errors
    /// `NoSuchLab`; `State` or `Io` when its state cannot be read.
    pub fn attach(name: &str) -> Result<Self, LabError> {
        let found = state::known_labs().into_iter().find(|(known, _)| known == name);
        let Some((_, dir)) = found else {
            let base = state::base_dirs().into_iter().next().unwrap_or_default();
            return Err(LabError::NoSuchLab {
                name: name.to_owned(),
                path: state::lab_dir(&base, name),
            });
        };
        Self::attach_to(&dir)
    }

    /// Like [`Lab::attach`] for a lab whose state is in `dir`.
    ///
    /// # Errors
    /// `State` or `Io` when there is no readable state.
    pub fn attach_to(dir: &Path) -> Result<Self, LabError> {
        let state = LabState::read(dir)?;
        Ok(Self {
            dir: dir.to_path_buf(),
            state,
            owned: false,
            exits: Mutex::default(),
            shared_kube: None,
        })
    }

    /// Names of the labs that are up in the default directories.
    #[must_use]
    pub fn list() -> Vec<String> {
        state::known_labs().into_iter().map(|(name, _)| name).collect()
    }

    /// Keeps the lab running after this process exits, until [`Lab::down`] is called.
    ///
    /// # Errors
    /// `Io` if the state cannot be written. Dropping this value then still tears the lab down.
    pub fn detach(&mut self) -> Result<(), LabError> {
        self.give_to(None)
    }

    pub(crate) fn give_to(&mut self, owner: Option<ProcessId>) -> Result<(), LabError> {
        self.state.owner = owner;
        self.state.write(&self.dir)?;
        self.owned = false;
        Ok(())
    }

    /// Tears the lab down immediately: kills its processes, waits for them to exit, and removes its files. Blocks for
    /// tens of milliseconds.
    ///
    /// # Errors
    /// `TimedOut` when a process cannot be killed, `Io` when a file cannot be removed.
    /// `SecretInLog` if any log contains one of the lab's passwords or a private key. The lab is still removed.
    pub fn down(mut self) -> Result<(), LabError> {
        self.owned = false;
        let checked = self.check_logs();
        self.tear_down().and(checked)
    }

    /// Tears down labs whose owner exited without cleaning up, such as a killed test.
    pub fn remove_abandoned() {
        for (name, dir) in state::known_labs() {
            let Ok(lab) = Self::attach_to(&dir) else { continue };
            if lab
                .state
                .owner
                .is_some_and(|owner| owner.state() == ProcessState::Stopped)
                && let Err(error) = lab.down()
            {
                tracing::warn!(lab = name, %error, "failed to tear down an abandoned lab");
            }
        }
    }

    /// Searches all logs for the lab's passwords and for private keys.
    ///
    /// # Errors
    /// `SecretInLog`, or `Io` if a log cannot be read.
    pub fn check_logs(&self) -> Result<(), LabError> {
        // A shared API server has its logs in another lab's directory.
        let dirs = self.state.processes.iter().filter_map(|spec| spec.dir.parent());
        let dirs: BTreeSet<&Path> = dirs.chain([self.dir()]).collect();
        dirs.into_iter()
            .try_for_each(|dir| crate::leaks::check_logs(dir, self.credentials()))
    }

    /// The lab's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.state.name
    }

    /// The directory that holds the lab's state, data and logs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Makes the first server writable. Needed when [`LabOptions::guarded`] is set.
    ///
    /// # Errors
    /// `MySql` if the server rejects the statement or is unreachable.
    pub async fn make_first_writable(&self) -> Result<(), LabError> {
        match self.state.mysql.first() {
            Some(node) => local(node).make_writable().await,
            None => Ok(()),
        }
    }

    /// The lab's accounts and passwords.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.state.credentials
    }

    /// The current state of the lab's processes.
    #[must_use]
    pub fn status(&self) -> LabStatus {
        LabStatus {
            name: self.state.name.clone(),
            dir: self.dir.clone(),
            detached: self.state.owner.is_none(),
            processes: self.state.processes.iter().map(ProcessStatus::of).collect(),
        }
    }

    /// The specification of a process of this lab.
    pub(crate) fn spec(&self, name: &ProcessName) -> Result<&ProcessSpec, LabError> {
        self.state
            .processes
            .iter()
            .find(|spec| spec.name == *name)
            .ok_or_else(|| LabError::Unknown {
                kind: "process",
                name: name.to_string(),
                known: self.state.processes.iter().map(|spec| spec.name.to_string()).collect(),
            })
    }

    /// Starts a process without waiting for it.
    pub(crate) fn launch(&self, name: &ProcessName) -> Result<(), LabError> {
        let Some(exit) = self.spec(name)?.spawn()? else {
            return Ok(());
        };
        self.exits
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(name.clone(), exit);
        Ok(())
    }

    /// Waits until a started process is ready. Fails immediately if the process exits.
    pub(crate) async fn await_ready(&self, name: &ProcessName) -> Result<(), LabError> {
        let spec = self.spec(name)?;
        let kube_client = match (&self.state.kube, name) {
            (Some(node), ProcessName::KubeApiserver) => {
                Some(kube::client(&kube::kubeconfig_path(node, kube::ADMIN)).await?)
            }
            (Some(_) | None, _) => None,
        };
        // Each probe makes the API server run and log all of its checks, which slows its startup.
        let intervals = if *name == ProcessName::KubeApiserver { 10 } else { 1 };
        let wait = Wait::new("readiness", START_TIMEOUT).every(POLL_INTERVAL * intervals);
        loop {
            if spec.state() == ProcessState::Stopped {
                let exits = self.exits.lock().unwrap_or_else(PoisonError::into_inner);
                let status = exits
                    .get(name)
                    .and_then(|cell| *cell.lock().unwrap_or_else(PoisonError::into_inner));
                return Err(spec.exited_error(status));
            }
            if self.is_ready(name, kube_client.as_ref()).await {
                return Ok(());
            }
            wait.retry()
                .await
                .map_err(|timeout| spec.timeout_error("ready", timeout.waited))?;
        }
    }

    async fn is_ready(&self, name: &ProcessName, kube_client: Option<&::kube::Client>) -> bool {
        let state = &self.state;
        match name {
            ProcessName::Mysql(site) => match state.mysql.iter().find(|node| node.site == *site) {
                Some(node) => local(node).connect().await.is_ok(),
                None => false,
            },
            ProcessName::Nats(number) => match state.nats.iter().find(|node| node.number == *number) {
                Some(node) => nats::is_ready(node).await,
                None => false,
            },
            ProcessName::Valkey(site) => match state.valkey.iter().find(|node| node.site == *site) {
                Some(node) => valkey::is_ready(node, &state.credentials.valkey).await,
                None => false,
            },
            ProcessName::Knot => match &state.knot {
                Some(node) => knot::is_ready(node).await,
                None => false,
            },
            ProcessName::S3 => match &state.s3 {
                Some(node) => s3::is_ready(node).await,
                None => false,
            },
            ProcessName::Etcd => match &state.kube {
                Some(node) => tokio::net::TcpStream::connect(node.etcd).await.is_ok(),
                None => false,
            },
            ProcessName::KubeApiserver => match kube_client {
                Some(client) => kube::is_ready(client).await,
                None => false,
            },
        }
    }

    /// Creates the lab's directory and initial state, so that any later failure can be cleaned up.
    fn create(options: &LabOptions) -> Result<Self, LabError> {
        let mut bases = state::base_dirs().into_iter();
        let base = if options.on_disk {
            bases.next_back()
        } else {
            bases.next()
        };
        let base = base.unwrap_or_default();
        files::create_dir(&base)?;
        let dir = state::lab_dir(&base, &options.name);
        if let Err(source) = files::create_private_dir(&dir) {
            let taken = source.kind() == std::io::ErrorKind::AlreadyExists;
            let already_up = LabError::AlreadyUp {
                name: options.name.clone(),
                path: dir.clone(),
            };
            return Err(if taken {
                already_up
            } else {
                LabError::io("create", &dir, source)
            });
        }
        let state = LabState {
            name: options.name.clone(),
            owner: ProcessId::current(),
            mysql: Vec::new(),
            nats: Vec::new(),
            valkey: Vec::new(),
            knot: None,
            s3: None,
            spare_port: 0,
            kube: None,
            credentials: Credentials::random()?.beside(options.beside.as_ref()),
            processes: Vec::new(),
        };
        let lab = Self {
            dir,
            state,
            owned: true,
            exits: Mutex::default(),
            shared_kube: None,
        };
        lab.state.write(&lab.dir)?;
        Ok(lab)
    }

    async fn start_mysql(&self, options: &LabOptions) -> Result<(), LabError> {
        if self.state.mysql.is_empty() {
            return Ok(());
        }
        let series = options.series;
        let is_lower_case = (options.mysqld_config.iter()).any(|line| line == "lower_case_table_names=1");
        let template =
            run_blocking(move || Ok(mysql_template_of(&ExtractedTree::of_mysql(series)?, is_lower_case)?)).await?;
        try_join_all(self.state.mysql.iter().map(async |node| {
            let (own_node, own_template) = (node.clone(), template.clone());
            run_blocking(move || {
                power::create_volume(&own_node)?;
                mysql::unpack_data(&own_node, &own_template)
            })
            .await?;
            let name = ProcessName::mysql(&node.site);
            self.launch(&name)?;
            self.await_ready(&name).await?;
            if options.unprepared {
                return local(node).create_remote_root(&self.state.credentials).await;
            }
            local(node)
                .create_accounts(&self.state.credentials, options.guarded)
                .await
        }))
        .await?;
        if options.unprepared {
            return Ok(());
        }
        let Some((source, replicas)) = self.state.mysql.split_first() else {
            return Ok(());
        };
        try_join_all(replicas.iter().map(async |replica| {
            let spec = self.spec(&ProcessName::mysql(&replica.site))?;
            let (host, started) = (source.host.to_string(), Instant::now());
            let source = Source {
                host: &host,
                port: source.port,
                account: &self.state.credentials.replication,
            };
            if local(replica).replicate(&source).await? {
                return Ok(());
            }
            Err(spec.timeout_error("replicating", started.elapsed()))
        }))
        .await?;
        if options.guarded {
            return Ok(());
        }
        local(source).make_writable().await
    }

    async fn start_nats(&self) -> Result<(), LabError> {
        let names: Vec<ProcessName> = self
            .state
            .nats
            .iter()
            .map(|node| ProcessName::Nats(node.number))
            .collect();
        // Start the servers sequentially, so that each connects to the earlier ones immediately. Servers that start
        // together sometimes miss each other's first vote, and the next election is seconds away.
        for name in &names {
            self.launch(name)?;
            self.await_ready(name).await?;
        }
        if names.len() == 1 {
            // A single server holds no election.
            return Ok(());
        }
        try_join_all(self.state.nats.iter().map(async |node| {
            let spec = self.spec(&ProcessName::Nats(node.number))?;
            let wait = Wait::new("a JetStream leader", START_TIMEOUT).every(POLL_INTERVAL);
            while !nats::has_meta_leader(node).await {
                wait.retry().await.map_err(|timeout| {
                    spec.timeout_error("part of a JetStream cluster with a leader", timeout.waited)
                })?;
            }
            Ok(())
        }))
        .await
        .map(drop)
    }

    async fn start_valkey(&self) -> Result<(), LabError> {
        try_join_all(self.state.valkey.iter().map(async |node| {
            let name = ProcessName::valkey(&node.site);
            self.launch(&name)?;
            self.await_ready(&name).await
        }))
        .await
        .map(drop)
    }

    async fn start_if_planned(&self, name: ProcessName) -> Result<(), LabError> {
        if self.spec(&name).is_err() {
            return Ok(());
        }
        self.launch(&name)?;
        self.await_ready(&name).await
    }

    async fn start_kube(&self, options: &LabOptions) -> Result<(), LabError> {
        if self.state.kube.is_none() || self.shared_kube.is_some() {
            return Ok(());
        }
        for name in [ProcessName::Etcd, ProcessName::KubeApiserver] {
            self.launch(&name)?;
            self.await_ready(&name).await?;
        }
        self.apply_manifests(&options.manifests, &options.namespace).await
    }

    /// Applies the `*.yaml` files in the given directories and writes a kubeconfig for each ServiceAccount in them.
    /// Missing directories are skipped. Objects without a namespace go to `namespace`.
    ///
    /// # Errors
    /// `Manifest` if a file is not a valid manifest, `Kube` if the API server rejects an object.
    pub async fn apply_manifests(&self, dirs: &[PathBuf], namespace: &str) -> Result<(), LabError> {
        let client = self.kube_client(kube::ADMIN).await?;
        for account in manifests::apply(&client, dirs, namespace).await? {
            self.write_account_kubeconfig(&client, &account).await?;
        }
        Ok(())
    }

    fn tear_down(&self) -> Result<(), LabError> {
        let mut own = self.state.processes.clone();
        own.retain(|spec| spec.dir.starts_with(&self.dir));
        process::kill_all(&own)?;
        self.state.mysql.iter().for_each(power::detach_volume);
        files::remove_all(&self.dir)?;
        ports::release(&self.dir);
        Ok(())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if self.owned
            && let Err(error) = self.tear_down()
        {
            tracing::error!(lab = self.name(), %error, "failed to tear down the lab");
        }
    }
}

/// The handle for `root` access to a server.
fn local(node: &MysqlNode) -> LocalServer<'_> {
    LocalServer {
        site: &node.site,
        socket: &node.socket,
    }
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, LabError> + Send + 'static,
) -> Result<T, LabError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Lab, LabOptions};

    /// A lab can be started from a spawned task and shared between threads.
    #[test]
    fn labs_are_for_any_thread() {
        fn send<T: Send>(_: &T) {}
        fn shared<T: Send + Sync>() {}
        shared::<Lab>();
        send(&Lab::up(LabOptions::for_test("send")));
    }
}
