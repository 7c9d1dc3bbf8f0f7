//! Standby groups: one that follows a plain server, and two groups that follow each other in turn.

use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_lab::{Account, Credentials, Lab, LabError, LabOptions, ProcessName, Series, SiteOptions, SiteRole};
use bloodraven_ledger::{Ledger, Options, prepare};
use bloodraven_types::Group;
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use crate::ledger::{PINNED_CLIENT_RETRY_INTERVAL, WRITE_INTERVAL};
use crate::{Component, RunningLedger, Stack, StackError, StackOptions, files};

const SOURCE_SECRET: &str = "orders-source";
const SOURCE_SITE: &str = "source";
const STATE_TIMEOUT: Duration = Duration::from_secs(60);
/// The ledger's updates per second, in which order matters.
const TRANSACTION_RATE: u32 = 25;

/// A server without anything of Bloodraven's, whose account for a standby has only what a managed service grants.
#[derive(Debug)]
pub struct OutsideServer {
    /// Its lab, which has no other server.
    pub lab: Lab,
}

impl OutsideServer {
    /// Starts the server with an empty schema `app`, and accounts for the application and for a standby.
    ///
    /// # Errors
    /// If the server does not start.
    pub async fn up(series: Option<Series>) -> Result<Self, StackError> {
        Self::up_with(|options| options.series = series).await
    }

    /// The same with other options.
    ///
    /// # Errors
    /// If the server does not start.
    pub async fn up_with(change: impl FnOnce(&mut LabOptions)) -> Result<Self, StackError> {
        let settings = [
            "gtid_mode=ON",
            "enforce_gtid_consistency=ON",
            "require_secure_transport=OFF",
            "skip_name_resolve=OFF",
        ];
        let mut options = LabOptions {
            sites: vec![SiteOptions::new(SOURCE_SITE, SiteRole::PrimaryCandidate)],
            unprepared: true,
            mysqld_config: settings.map(str::to_owned).into(),
            ..LabOptions::for_test("source").with_mysql()
        };
        change(&mut options);
        let server = Self {
            lab: Box::pin(Lab::up(options)).await?,
        };
        let app = &server.lab.credentials().app;
        let application = format!(
            "CREATE SCHEMA app; CREATE USER app IDENTIFIED BY '{}'; GRANT ALL ON app.* TO app",
            app.password
        );
        server
            .execute(&format!("{application}; {}", create_follower(server.lab.credentials())))
            .await?;
        Ok(server)
    }

    /// The plugin as somebody has it who has no cluster yet.
    ///
    /// # Errors
    /// Outside a checkout.
    pub fn plugin_command(&self) -> Result<tokio::process::Command, StackError> {
        let mut command =
            tokio::process::Command::new(files::binary_dir(&files::checkout()?).join("kubectl-bloodraven"));
        command.env("KUBECONFIG", self.lab.dir().join("absent"));
        Ok(command)
    }

    /// The account with which a standby logs in.
    #[must_use]
    pub fn follower(&self) -> Account {
        follower(self.lab.credentials())
    }

    /// Its address.
    ///
    /// # Errors
    /// Never in a running lab.
    pub fn address(&self) -> Result<SocketAddr, StackError> {
        Ok(self.lab.site(SOURCE_SITE)?.address())
    }

    /// The name of its process.
    #[must_use]
    pub fn process(&self) -> ProcessName {
        ProcessName::mysql(SOURCE_SITE)
    }

    /// Opens a session as `root`.
    ///
    /// # Errors
    /// If the server does not respond.
    pub async fn root(&self) -> Result<mysql_async::Conn, StackError> {
        Ok(self.lab.mysql(SOURCE_SITE).await?)
    }

    /// Runs statements as `root`.
    ///
    /// # Errors
    /// If one of them fails.
    pub async fn execute(&self, statements: &str) -> Result<(), StackError> {
        execute(&self.lab, SOURCE_SITE, statements).await
    }

    /// Starts a group that has this server as its source, and no data yet.
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn start_standby(&self, options: StackOptions) -> Result<Stack, StackError> {
        Box::pin(Stack::up_as_standby(options, self.address()?, &self.lab)).await
    }

    /// Starts the ledger's inserts and updates on whichever of the server and the group accepts them.
    ///
    /// # Errors
    /// If the ledger's tables cannot be created.
    pub async fn start_ledger(&self, standby: &Stack) -> Result<RunningLedger, StackError> {
        standby
            .start_ledger_across(&self.lab, SOURCE_SITE, self.address()?)
            .await
    }
}

/// Two groups, each with its own API server, bus and controllers.
#[derive(Debug)]
pub struct Pair {
    /// The group that has the primary at first.
    pub first: Stack,
    /// Its standby.
    pub second: Stack,
}

impl Pair {
    /// Starts both groups, and seeds the second from the first.
    ///
    /// # Errors
    /// As [`Stack::up`], or if the seed fails.
    pub async fn up(options: StackOptions, standby: StackOptions) -> Result<Self, StackError> {
        let first = Box::pin(Self::start_first(options)).await?;
        let second = first.start_standby(standby).await?;
        second.seed(&[]).await?;
        Ok(Self { first, second })
    }

    /// Starts a group that has an account for a standby, and can become one itself.
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn start_first(mut options: StackOptions) -> Result<Stack, StackError> {
        options.lab.kube_owner = None;
        let first = Box::pin(Stack::provision(options)).await?;
        let credentials = first.lab.credentials();
        first.prepare_for_source(credentials).await?;
        first.start_components().await?;
        let primary = first.wait_until_settled().await?;
        execute(&first.lab, &primary, &create_follower(credentials)).await?;
        Ok(first)
    }

    /// Starts the ledger's inserts and updates on whichever group accepts them.
    ///
    /// # Errors
    /// If the ledger's tables cannot be created.
    pub async fn start_ledger(&self) -> Result<RunningLedger, StackError> {
        let primary = self.first.active_site().await?;
        self.second
            .start_ledger_across(&self.first.lab, &primary, self.first.service())
            .await
    }
}

impl Stack {
    /// Starts a group on another API server that has this one, from [`Pair::start_first`], as its source, and no data yet.
    ///
    /// # Errors
    /// As [`Stack::up`].
    pub async fn start_standby(&self, mut options: StackOptions) -> Result<Self, StackError> {
        options.lab.kube_owner = None;
        Box::pin(Self::up_as_standby(options, self.service(), &self.lab)).await
    }

    async fn up_as_standby(mut options: StackOptions, source: SocketAddr, servers: &Lab) -> Result<Self, StackError> {
        let credentials = servers.credentials();
        options.lab.beside = Some(credentials.clone());
        // In a pod, the kubelet provides the CA that the controllers pin. Both groups of a pair use this file.
        let authority = servers.sites().first().map(|site| site.data_dir.join("ca.pem"));
        let source = json!({ "host": source.ip(), "port": source.port(), "secretName": SOURCE_SECRET, "tls": { "caFile": authority } });
        let stack = Box::pin(Self::provision(options.with_spec("source", source))).await?;
        stack.prepare_for_source(credentials).await?;
        stack.start_components().await?;
        Ok(stack)
    }

    /// Stores the account for the source, and gives each server an administrator, before the sidecars start.
    async fn prepare_for_source(&self, source: &Credentials) -> Result<(), StackError> {
        self.store_source_account(&follower(source)).await?;
        self.add_administrator().await
    }

    /// Gives each server the account of [`Stack::administrator`], before the sidecars start.
    ///
    /// # Errors
    /// If a server refuses it.
    pub async fn add_administrator(&self) -> Result<(), StackError> {
        let password = &self.lab.credentials().valkey.password;
        files::write_private(&self.dir.join("admin-password"), password)?;
        // The lock keeps the guard from fencing the server meanwhile.
        let statements = format!(
            "DO GET_LOCK('bloodraven.lease', 5); SET SESSION sql_log_bin = 0; SET GLOBAL super_read_only = OFF; \
             CREATE USER admin IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO admin WITH GRANT OPTION; SET GLOBAL super_read_only = ON"
        );
        for node in self.lab.sites() {
            execute(&self.lab, &node.site, &statements).await?;
        }
        Ok(())
    }

    /// Creates or changes the Secret of `spec.source`.
    ///
    /// # Errors
    /// If the API server refuses it.
    pub async fn store_source_account(&self, account: &Account) -> Result<(), StackError> {
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": { "name": SOURCE_SECRET, "labels": { CREDENTIALS_LABEL: self.key.name } },
            "stringData": { "username": account.user, "password": account.password },
        });
        let file = self.dir.join("source-secret.json");
        files::write_private(&file, &secret.to_string())?;
        self.kubectl(["apply", "--server-side", "--filename", &file.to_string_lossy()])
            .await
            .map(drop)
    }

    /// The arguments with which a command logs in to the servers of a standby, or of a group of a [`Pair`].
    #[must_use]
    pub fn administrator(&self) -> [String; 2] {
        [
            "--user=admin".to_owned(),
            format!("--password-file={}", self.dir.join("admin-password").display()),
        ]
    }

    /// Runs a verb of `kubectl bloodraven` for the group, and returns its output.
    ///
    /// # Errors
    /// If it fails.
    pub async fn run_verb(&self, verb: &str, arguments: &[&str]) -> Result<String, StackError> {
        let output = self
            .kubectl([&["bloodraven", verb, &self.key.name], arguments].concat())
            .await?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// Runs `kubectl bloodraven seed`, and restarts each server that exits after its clone, as Kubernetes would.
    ///
    /// # Errors
    /// If the command fails.
    pub async fn seed(&self, arguments: &[&str]) -> Result<String, StackError> {
        let [user, password] = self.administrator();
        self.with_server_supervisor(self.run_verb("seed", &[arguments, &[&user, &password]].concat()))
            .await?
    }

    /// Restarts each server that exits while `work` runs.
    ///
    /// # Errors
    /// If a server does not start.
    pub async fn with_server_supervisor<T>(&self, work: impl Future<Output = T>) -> Result<T, StackError> {
        let supervise = async {
            loop {
                for server in self.lab.sites().iter().map(|node| ProcessName::mysql(&node.site)) {
                    match self.lab.start(&server).await {
                        Ok(()) | Err(LabError::WrongState { .. }) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                tokio::time::sleep(PINNED_CLIENT_RETRY_INTERVAL).await;
            }
        };
        tokio::select! {
            done = Box::pin(work) => Ok(done),
            failed = Box::pin(supervise) => failed,
        }
    }

    /// The arguments of `cutover` that move the primary from `other` to this group.
    ///
    /// # Errors
    /// If `other` has no API server.
    pub fn handover_arguments(&self, other: &Self) -> Result<[String; 3], StackError> {
        Ok([
            format!("--from={}", other.key.name),
            format!("--from-kubeconfig={}", other.lab.kubeconfig("admin")?.display()),
            format!("--back-address={}", self.service()),
        ])
    }

    /// Moves the primary from `other` to this group, and returns the command's output.
    ///
    /// # Errors
    /// If the command fails.
    pub async fn take_over_from(&self, other: &Self) -> Result<String, StackError> {
        self.run_verb(
            "cutover",
            &self.handover_arguments(other)?.each_ref().map(String::as_str),
        )
        .await
    }

    /// Waits until the group is in this relation to its source, and returns the message.
    ///
    /// # Errors
    /// `TimedOut`.
    pub async fn wait_for_source(&self, state: SourceState) -> Result<String, StackError> {
        let holds = |group: &Group| group.status.source.as_ref().is_some_and(|source| source.state == state);
        let group = self
            .wait_until(&format!("the state {state}"), STATE_TIMEOUT, holds)
            .await?;
        Ok(group.status.source.map(|source| source.message).unwrap_or_default())
    }

    /// Waits until all other sites of a standby replicate from its head, and returns that.
    ///
    /// # Errors
    /// `TimedOut`.
    pub async fn wait_until_replicating(&self) -> Result<String, StackError> {
        let head = |group: &Group| {
            let head = &group.status.last_failover.as_ref()?.target;
            crate::is_followed(group, head.as_str()).then(|| head.to_string())
        };
        let group = self
            .wait_until("the sites to follow the head", STATE_TIMEOUT, |group| {
                head(group).is_some()
            })
            .await?;
        Ok(head(&group).unwrap_or_default())
    }

    /// Kills the servers, sidecars, controllers and API server, as the loss of a cluster does.
    ///
    /// # Errors
    /// If a process survives.
    pub async fn lose_cluster(&self) -> Result<(), StackError> {
        for program in Component::ALL {
            self.kill(program).await?;
        }
        for node in self.lab.sites() {
            self.kill_sidecar(&node.site).await?;
            self.lab.kill(&ProcessName::mysql(&node.site)).await?;
        }
        Ok(self.lab.kill(&ProcessName::KubeApiserver).await?)
    }

    /// Starts what [`Stack::lose_cluster`] has killed.
    ///
    /// # Errors
    /// If a process does not start.
    pub async fn restart_cluster(&self) -> Result<(), StackError> {
        self.lab.start(&ProcessName::KubeApiserver).await?;
        for node in self.lab.sites() {
            self.lab.start(&ProcessName::mysql(&node.site)).await?;
            self.start_sidecar(&node.site)?;
        }
        for program in Component::ALL {
            self.start(program).await?;
        }
        Ok(())
    }

    /// One more client stays with each side, so that a second writer shows as an overlap.
    async fn start_ledger_across(
        &self,
        lab: &Lab,
        site: &str,
        source: SocketAddr,
    ) -> Result<RunningLedger, StackError> {
        let options = Options {
            endpoints: vec![source.to_string(), self.service().to_string()],
            tick: WRITE_INTERVAL,
            transaction_rate: TRANSACTION_RATE,
            ..self.ledger_options()
        };
        let (mut root, failed) = (lab.mysql(site).await?, |source| server_error(site, source));
        prepare(&mut root, &options.table_name()?).await.map_err(failed)?;
        if let Some(tables) = options.transaction_tables()? {
            tables.prepare(&mut root).await.map_err(failed)?;
        }
        let store = self.dir.join("ledger.sqlite");
        let running = Ledger::start(&options, &store)?;
        let pinned = options.endpoints.iter().map(|endpoint| Options {
            endpoints: vec![endpoint.clone()],
            writers: 1,
            slot: PINNED_CLIENT_RETRY_INTERVAL,
            transaction_rate: 0,
            ..options.clone()
        });
        let strays = pinned
            .map(|options| Ledger::start(&options, &store))
            .collect::<Result<_, _>>()?;
        Ok(RunningLedger { running, strays, store })
    }
}

/// The account with which a standby logs in to a source that has these credentials.
fn follower(source: &Credentials) -> Account {
    Account {
        user: "follower".to_owned(),
        password: source.knot.password.clone(),
    }
}

fn create_follower(source: &Credentials) -> String {
    let Account { user, password } = follower(source);
    format!(
        "CREATE USER {user} IDENTIFIED BY '{password}'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT, SHOW VIEW, TRIGGER, EVENT, PROCESS ON *.* TO {user}"
    )
}

async fn execute(lab: &Lab, site: &str, statements: &str) -> Result<(), StackError> {
    let mut root = lab.mysql(site).await?;
    root.query_drop(statements)
        .await
        .map_err(|source| server_error(site, source))?;
    root.disconnect().await.map_err(|source| server_error(site, source))
}

fn server_error(site: &str, source: mysql_async::Error) -> StackError {
    StackError::LedgerServer {
        site: site.to_owned(),
        source: Box::new(source),
    }
}
