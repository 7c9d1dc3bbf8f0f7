//! Access to a lab's servers: addresses, sessions, clients, kubeconfig files and pods.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{Api, Patch, PatchParams, PostParams};
use mysql_async::{Conn, Opts};

use crate::error::LabError;
use crate::faults::HttpFaultProxy;
use crate::lab::Lab;
use crate::manifests::AccountName;
use crate::proxy::{Pod, SITE_LABEL, ServiceProxy};
use crate::servers::{knot as knot_server, kube as kube_server, mysql, mysql_setup};
use crate::state::{Account, KnotNode, KubeNode, MysqlNode, NatsNode, S3Node, ValkeyNode};
use crate::wall_clock::WallClock;

/// Lifetime of the tokens in kubeconfig files.
const TOKEN_LIFETIME_SECONDS: i64 = 30 * 24 * 3600;

/// Which MySQL account to log in with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MysqlAccount {
    /// The controllers' account.
    Bloodraven,
    /// The replication channels' account.
    Replication,
    /// The application's account, with `app` as its schema.
    App,
}

impl Lab {
    /// The MySQL servers in site order. The first is the initial primary.
    #[must_use]
    pub fn sites(&self) -> &[MysqlNode] {
        &self.state.mysql
    }

    /// The MySQL server of a site.
    ///
    /// # Errors
    /// `Unknown`.
    pub fn site(&self, name: &str) -> Result<&MysqlNode, LabError> {
        self.state
            .mysql
            .iter()
            .find(|node| node.site == name)
            .ok_or_else(|| LabError::Unknown {
                kind: "MySQL site",
                name: name.to_owned(),
                known: self.state.mysql.iter().map(|node| node.site.clone()).collect(),
            })
    }

    /// Opens a `root` session over the server's Unix socket. It has all privileges and is unaffected by network faults.
    ///
    /// # Errors
    /// `Unknown`, or `MySql` if the connection fails.
    pub async fn mysql(&self, site: &str) -> Result<Conn, LabError> {
        let node = self.site(site)?;
        mysql_setup::connect_root(site, &node.socket).await
    }

    /// Client options for one of the lab's accounts over TCP.
    ///
    /// # Errors
    /// `Unknown`.
    pub fn mysql_opts(&self, site: &str, account: MysqlAccount) -> Result<Opts, LabError> {
        Ok(self.mysql_opts_at(self.site(site)?.address(), account))
    }

    /// Client options for a lab account at any address, such as an admin port or a proxy in front of a server.
    #[must_use]
    pub fn mysql_opts_at(&self, address: SocketAddr, account: MysqlAccount) -> Opts {
        let schema = (account == MysqlAccount::App).then_some("app");
        mysql_setup::tcp_opts(address, self.mysql_account(account), schema)
    }

    /// User name and password of a MySQL account.
    #[must_use]
    pub fn mysql_account(&self, account: MysqlAccount) -> &Account {
        match account {
            MysqlAccount::Bloodraven => &self.state.credentials.bloodraven,
            MysqlAccount::Replication => &self.state.credentials.replication,
            MysqlAccount::App => &self.state.credentials.app,
        }
    }

    /// The NATS servers.
    #[must_use]
    pub fn nats_nodes(&self) -> &[NatsNode] {
        &self.state.nats
    }

    /// `nats://user:password@host:port` of every NATS server, as the controllers' account.
    #[must_use]
    pub fn nats_urls(&self) -> Vec<String> {
        let account = &self.state.credentials.nats;
        let url = |node: &NatsNode| format!("nats://{}:{}@{}", account.user, account.password, node.address());
        self.state.nats.iter().map(url).collect()
    }

    /// The Valkey servers in site order. The first is the initial primary.
    #[must_use]
    pub fn valkey_nodes(&self) -> &[ValkeyNode] {
        &self.state.valkey
    }

    /// The name server.
    ///
    /// # Errors
    /// `Unknown` when the lab has none.
    pub fn knot(&self) -> Result<&KnotNode, LabError> {
        self.state.knot.as_ref().ok_or_else(|| self.unknown_server("knot"))
    }

    /// Runs a `knotc` command, such as `zone-read` or `zone-set`, and returns its output.
    ///
    /// # Errors
    /// `Unknown` if the lab has no name server, `Command` if `knotc` fails.
    pub fn knotc(&self, args: &[&str]) -> Result<String, LabError> {
        knot_server::run_knotc(self.knot()?, args)
    }

    /// The API server.
    ///
    /// # Errors
    /// `Unknown` when the lab has none.
    pub fn kube(&self) -> Result<&KubeNode, LabError> {
        self.state
            .kube
            .as_ref()
            .ok_or_else(|| self.unknown_server("kube-apiserver"))
    }

    /// The S3 server.
    ///
    /// # Errors
    /// `Unknown` when the lab has none.
    pub fn s3(&self) -> Result<&S3Node, LabError> {
        self.state.s3.as_ref().ok_or_else(|| self.unknown_server("s3"))
    }

    fn unknown_server(&self, name: &str) -> LabError {
        LabError::Unknown {
            kind: "server",
            name: name.to_owned(),
            known: self.state.processes.iter().map(|spec| spec.name.to_string()).collect(),
        }
    }

    /// An address that is reserved for a server that the lab does not start.
    #[must_use]
    pub fn spare_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.state.spare_port).into()
    }

    /// A script that runs the lab's mysqld like an installed one, except that it listens only on the loopback address.
    #[must_use]
    pub fn mysqld_script(&self) -> PathBuf {
        mysql::script_path(self.dir())
    }

    /// The kubeconfig file of an identity: `admin`, or a ServiceAccount of the applied manifests.
    ///
    /// # Errors
    /// `Unknown`.
    pub fn kubeconfig(&self, identity: &str) -> Result<PathBuf, LabError> {
        let node = self.kube()?;
        let path = kube_server::kubeconfig_path(node, identity);
        if path.is_file() {
            return Ok(path);
        }
        Err(LabError::Unknown {
            kind: "kubeconfig",
            name: identity.to_owned(),
            known: self.identities(),
        })
    }

    /// All identities that have a kubeconfig file.
    #[must_use]
    pub fn identities(&self) -> Vec<String> {
        let folder = self
            .state
            .kube
            .as_ref()
            .map(|node| node.kubeconfig_dir.clone())
            .unwrap_or_default();
        let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let mut names: Vec<String> = files
            .filter_map(|file| file.file_name().to_str()?.strip_suffix(".json").map(str::to_owned))
            .collect();
        names.sort();
        names
    }

    /// Creates a Kubernetes client with an identity's permissions.
    ///
    /// # Errors
    /// `Unknown`, `Kube` when the file is unusable.
    pub async fn kube_client(&self, identity: &str) -> Result<kube::Client, LabError> {
        kube_server::client(&self.kubeconfig(identity)?).await
    }

    /// Starts a proxy in front of the API server that injects faults into requests matching its rules.
    ///
    /// # Errors
    /// `Unknown`, `Kube` when there is no server, `Io` when it cannot listen.
    pub async fn api_fault_proxy(&self) -> Result<HttpFaultProxy, LabError> {
        HttpFaultProxy::start(&kube_server::configuration(&self.kubeconfig(kube_server::ADMIN)?).await?).await
    }

    /// The wall clock of a simulated host. Only processes started with the clock's environment use it.
    ///
    /// # Errors
    /// `NotInstalled` if libfaketime is missing.
    pub fn wall_clock(&self, host: &str) -> Result<WallClock, LabError> {
        WallClock::of(self.dir(), host)
    }

    /// Creates or updates a failover group's MySQL pods, one per site. There is no kubelet, so the pods stay pending.
    /// They only carry the labels that the controllers set and that a Service would select on.
    ///
    /// # Errors
    /// `Kube` if the API server rejects a pod.
    pub async fn create_pods(&self, namespace: &str, group: &str) -> Result<Vec<Pod>, LabError> {
        let sites = self.state.mysql.iter().map(|node| node.site.as_str());
        self.create_pods_of("mysql", sites, namespace, group).await
    }

    /// Creates or updates a failover group's cache pods, one per site that has a cache server.
    ///
    /// # Errors
    /// `Kube` if the API server rejects a pod.
    pub async fn create_cache_pods(&self, namespace: &str, group: &str) -> Result<Vec<Pod>, LabError> {
        let sites = self.state.valkey.iter().map(|node| node.site.as_str());
        self.create_pods_of("dragonfly", sites, namespace, group).await
    }

    async fn create_pods_of(
        &self,
        program: &str,
        sites: impl Iterator<Item = &str>,
        namespace: &str,
        group: &str,
    ) -> Result<Vec<Pod>, LabError> {
        let api: Api<Pod> = Api::namespaced(self.kube_client(kube_server::ADMIN).await?, namespace);
        let mut pods = Vec::new();
        for site in sites {
            let name = format!("{program}-{group}-{site}-0");
            let pod = serde_json::json!({
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": name, "labels": {
                    "app.kubernetes.io/name": program,
                    "app.kubernetes.io/instance": group,
                    "app.kubernetes.io/managed-by": "bloodraven",
                    "shipstream.io/failover-group": group,
                    SITE_LABEL: site,
                }},
                "spec": {"automountServiceAccountToken": false, "containers": [{"name": program, "image": program}]},
            });
            let params = PatchParams::apply("bloodraven-lab").force();
            let applied = api.patch(&name, &params, &Patch::Apply(&pod)).await;
            pods.push(applied.map_err(|error| LabError::kube(format!("creating pod {name}"), error))?);
        }
        Ok(pods)
    }

    /// Starts a proxy that emulates the group's cache Service: new connections go to the primary cache.
    ///
    /// # Errors
    /// As [`ServiceProxy::start`].
    pub async fn cache_proxy(&self, namespace: &str, group: &str) -> Result<ServiceProxy, LabError> {
        let selector = [
            ("app.kubernetes.io/instance", group),
            ("shipstream.io/dragonfly-role", "master"),
            ("shipstream.io/dragonfly-traffic", "enabled"),
        ];
        let selector = selector.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let sites = self.state.valkey.iter().map(|node| (node.site.clone(), node.address()));
        let client = self.kube_client(kube_server::ADMIN).await?;
        ServiceProxy::start(client, namespace, &selector, sites.collect()).await
    }

    /// Starts a proxy that emulates the Service for the group's pods with `role` (`primary`, `replica`, …).
    ///
    /// # Errors
    /// As [`ServiceProxy::start`].
    pub async fn service_proxy(&self, namespace: &str, group: &str, role: &str) -> Result<ServiceProxy, LabError> {
        let selector = [("app.kubernetes.io/instance", group), ("shipstream.io/role", role)];
        let selector = selector.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let sites: BTreeMap<String, SocketAddr> = self
            .state
            .mysql
            .iter()
            .map(|node| (node.site.clone(), node.address()))
            .collect();
        let client = self.kube_client(kube_server::ADMIN).await?;
        ServiceProxy::start(client, namespace, &selector, sites).await
    }

    /// Requests a ServiceAccount token and writes it to a kubeconfig file named after the account.
    pub(crate) async fn write_account_kubeconfig(
        &self,
        client: &kube::Client,
        account: &AccountName,
    ) -> Result<(), LabError> {
        let api: Api<ServiceAccount> = Api::namespaced(client.clone(), &account.namespace);
        let spec = TokenRequestSpec {
            expiration_seconds: Some(TOKEN_LIFETIME_SECONDS),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest {
            spec: Some(spec),
            ..TokenRequest::default()
        };
        let doing = || {
            format!(
                "requesting a token for ServiceAccount {}/{}",
                account.namespace, account.name
            )
        };
        let answer = api
            .create_token_request(&account.name, &PostParams::default(), &request)
            .await
            .map_err(|error| LabError::kube(doing(), error))?;
        let token = answer.status.and_then(|status| status.token).unwrap_or_default();
        kube_server::write_kubeconfig(self.kube()?, &account.name, &token, &account.namespace)
    }
}
