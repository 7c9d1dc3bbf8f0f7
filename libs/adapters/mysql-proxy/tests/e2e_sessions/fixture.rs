//! Two servers that replicate from each other, and proxies in this process.

use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_lab::{Lab, LabOptions, MysqlAccount, Wait};
use bloodraven_mysql::{MysqlDatabase, MysqlOptions, MysqlSession};
use bloodraven_mysql_proxy::{Options, Primary, Proxy, Route, TlsOptions};
use bloodraven_ports::{AllowedHosts, Database as _, DatabaseSession as _, ServerAddress};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, OptsBuilder, SslOpts};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const SWITCHING: Route = Route::Switching { fence_grace: TIMEOUT };

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
    pub(crate) route: watch::Sender<Route>,
    pub(crate) proxy: Running,
    /// The primary, then the replica.
    pub(crate) sites: [&'static str; 2],
}

/// A proxy. Dropping it starts its shutdown.
pub(crate) struct Running {
    pub(crate) handle: Proxy,
    pub(crate) address: SocketAddr,
    pub(crate) stop: oneshot::Sender<()>,
    pub(crate) task: JoinHandle<()>,
}

/// The metrics of the proxies on this thread, so the test needs a single-threaded runtime.
pub(crate) struct Metrics {
    handle: PrometheusHandle,
    _guard: metrics::LocalRecorderGuard<'static>,
}

impl Metrics {
    pub(crate) fn record() -> Self {
        let recorder = Box::leak(Box::new(PrometheusBuilder::new().build_recorder()));
        Self {
            handle: recorder.handle(),
            _guard: metrics::set_default_local_recorder(recorder),
        }
    }

    pub(crate) fn value(&self, series: &str) -> u64 {
        let text = self.handle.render();
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.unwrap_or_default()
    }
}

impl Fixture {
    pub(crate) async fn start(hint: &str) -> Self {
        let mut options = LabOptions::for_test(hint).with_mysql();
        options.sites.truncate(2);
        options.performance_schema = true;
        options.mysqld_config = [
            "local_infile=ON",
            "log_bin_trust_function_creators=ON",
            "loose_mysql_native_password=ON",
        ]
        .map(str::to_owned)
        .into();
        let lab = Box::pin(Lab::up(options)).await.unwrap();
        let route = watch::Sender::new(route_to(&lab, "iad"));
        let proxy = start_proxy(&lab, &route, |_| {}).await;
        let fixture = Self {
            lab,
            route,
            proxy,
            sites: ["iad", "pdx"],
        };
        let (replica, account) = (fixture.lab.site("pdx").unwrap(), &fixture.lab.credentials().replication);
        let setup = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = '{}', SOURCE_PASSWORD = '{}', \
             SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1; START REPLICA; \
             CREATE TABLE app.t (id INT AUTO_INCREMENT PRIMARY KEY, n INT); CREATE USER raw; GRANT ALL ON app.* TO raw",
            replica.host, replica.port, account.user, account.password
        );
        fixture.as_root(&setup).await;
        fixture
    }

    pub(crate) async fn add_proxy(&self, change: impl FnOnce(&mut Options)) -> Running {
        start_proxy(&self.lab, &self.route, change).await
    }

    pub(crate) async fn root(&self) -> Conn {
        self.lab.mysql(self.sites[0]).await.unwrap()
    }

    pub(crate) async fn as_root(&self, statements: &str) {
        run(&mut self.root().await, statements).await;
    }

    pub(crate) fn options(&self, proxy: &Running) -> OptsBuilder {
        OptsBuilder::from_opts(self.lab.mysql_opts_at(proxy.address, MysqlAccount::App))
    }

    /// An application's session that has run `statements`.
    pub(crate) async fn client(&self, statements: &str) -> Conn {
        let mut client = Conn::new(self.options(&self.proxy)).await.unwrap();
        run(&mut client, statements).await;
        client
    }

    /// The same, with its connection ID on the server.
    pub(crate) async fn client_with_id(&self, statements: &str) -> (Conn, u64) {
        let mut client = self.client(statements).await;
        let id = value(&mut client, "SELECT CONNECTION_ID()").await;
        (client, id)
    }

    /// The controllers' session on the primary.
    pub(crate) async fn controller(&self) -> MysqlSession {
        let own = &self.lab.credentials().bloodraven;
        let mut options = MysqlOptions::new(own.user.as_str(), own.password.as_str().into(), "", "".into());
        (options.connect_timeout, options.statement_timeout) = (TIMEOUT, TIMEOUT);
        MysqlDatabase::new(options)
            .open(&address(&self.lab, self.sites[0]))
            .await
            .unwrap()
    }

    /// Starts a hold, and waits for it as the fencer does.
    pub(crate) async fn hold(&self) {
        self.route.send_replace(SWITCHING);
        let mut fencer = self.controller().await;
        eventually(async || match fencer.has_proxies().await.unwrap() {
            true => Err(format!("{:?}", fencer.proxy_reports().await)),
            false => Ok(()),
        })
        .await;
    }

    /// Routes to the primary, and waits until a proxy has registered there.
    pub(crate) async fn release(&self) {
        self.route.send_replace(route_to(&self.lab, self.sites[0]));
        let mut controller = self.controller().await;
        eventually(async || {
            controller
                .has_proxies()
                .await
                .unwrap()
                .then_some(())
                .ok_or_else(|| "no proxy".to_owned())
        })
        .await;
        self.proxy.handle.set_target(None);
    }

    /// Waits until the replica has everything.
    pub(crate) async fn sync(&self) {
        let executed: String = value(&mut self.root().await, "SELECT @@GLOBAL.gtid_executed").await;
        let mut replica = self.lab.mysql(self.sites[1]).await.unwrap();
        assert_eq!(
            value::<u8>(
                &mut replica,
                &format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', 60)")
            )
            .await,
            0
        );
    }

    /// Makes the replica the primary, with a cold password cache.
    pub(crate) async fn promote(&mut self) {
        self.sites.reverse();
        self.as_root("SET GLOBAL read_only = OFF; FLUSH LOCAL PRIVILEGES").await;
        self.release().await;
    }

    /// A planned failover.
    pub(crate) async fn switch(&mut self) {
        self.fence().await;
        self.promote().await;
    }

    /// The steps of a planned failover before the promotion.
    pub(crate) async fn fence(&self) {
        self.hold().await;
        self.as_root("SET GLOBAL super_read_only = ON").await;
        self.sync().await;
        self.proxy.handle.set_target(Some(server_at(&self.lab, self.sites[1])));
    }

    /// Waits until a proxy that is holding names a session for `what`.
    pub(crate) async fn wait_until_named(&self, id: u64, what: &str) {
        let mut controller = self.controller().await;
        eventually(async || {
            let proxies = controller.proxy_reports().await.unwrap();
            let mut pinned = proxies
                .iter()
                .filter(|proxy| proxy.report.is_holding)
                .flat_map(|proxy| &proxy.report.pinned);
            let is_named = pinned.any(|session| session.id == id && session.what.contains(what) && session.seconds > 0);
            is_named
                .then_some(())
                .ok_or_else(|| format!("{id} is not named for {what}: {proxies:?}"))
        })
        .await;
    }

    /// Waits until `count` rows of the primary's process list satisfy `condition`.
    pub(crate) async fn wait_for_sessions(&self, count: u64, condition: &str) {
        let mut root = self.root().await;
        let query = format!("SELECT COUNT(*) FROM performance_schema.processlist WHERE {condition}");
        eventually(async || {
            (value::<u64>(&mut root, &query).await == count)
                .then_some(())
                .ok_or_else(|| query.clone())
        })
        .await;
    }
}

pub(crate) fn proxy_options(lab: &Lab) -> Options {
    let account = lab.credentials().proxy.clone();
    Options {
        user: account.user,
        password: account.password.into(),
        allowed_hosts: AllowedHosts::default(),
        tls: TlsOptions::default(),
        max_connections: 100,
        max_packet_bytes: 64 << 20,
        login_timeout: TIMEOUT,
        hold_timeout: 2 * TIMEOUT,
        close_pinned_after: None,
        connect_timeout: TIMEOUT,
        statement_timeout: TIMEOUT,
        drain_timeout: TIMEOUT,
    }
}

async fn start_proxy(lab: &Lab, route: &watch::Sender<Route>, change: impl FnOnce(&mut Options)) -> Running {
    let mut options = proxy_options(lab);
    change(&mut options);
    let running = spawn_proxy(options, route);
    tokio::time::timeout(TIMEOUT, running.handle.ready()).await.unwrap();
    running
}

pub(crate) fn spawn_proxy(options: Options, route: &watch::Sender<Route>) -> Running {
    spawn_proxy_on(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), options, route)
}

pub(crate) fn spawn_proxy_on(
    listener: std::net::TcpListener,
    options: Options,
    route: &watch::Sender<Route>,
) -> Running {
    listener.set_nonblocking(true).unwrap();
    let (proxy, listener) = (Proxy::new(options).unwrap(), TcpListener::from_std(listener).unwrap());
    let (address, (stop, stopped)) = (listener.local_addr().unwrap(), oneshot::channel());
    let shutdown = Box::pin(async { stopped.await.unwrap_or_default() });
    let task = tokio::spawn(proxy.clone().serve(listener, route.subscribe(), shutdown));
    Running {
        handle: proxy,
        address,
        stop,
        task,
    }
}

fn address(lab: &Lab, site: &str) -> ServerAddress {
    let node = lab.site(site).unwrap();
    ServerAddress {
        site: site.into(),
        host: node.host.to_string(),
        port: node.port,
        group: None,
    }
}

pub(crate) fn route_to(lab: &Lab, site: &str) -> Route {
    Route::Primary(server_at(lab, site))
}

fn server_at(lab: &Lab, site: &str) -> Primary {
    Primary {
        is_head: false,
        address: address(lab, site),
        uuid: Some(lab.site(site).unwrap().server_uuid.parse().unwrap()),
    }
}

pub(crate) fn unverified_tls() -> SslOpts {
    SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true)
}

/// Sends each of the statements, which `"; "` separates, as a command of its own.
pub(crate) async fn run(client: &mut Conn, statements: &str) {
    for statement in statements.split("; ").filter(|statement| !statement.is_empty()) {
        client
            .query_drop(statement)
            .await
            .unwrap_or_else(|error| panic!("{statement}: {error}"));
    }
}

pub(crate) async fn value<T: FromRow + Send + 'static>(client: &mut Conn, query: &str) -> T {
    client
        .query_first(query)
        .await
        .unwrap_or_else(|error| panic!("{query}: {error}"))
        .unwrap()
}

#[track_caller]
pub(crate) fn assert_error<T: std::fmt::Debug>(outcome: mysql_async::Result<T>, code: u16, text: &str) {
    let is_expected = matches!(&outcome, Err(mysql_async::Error::Server(error)) if error.code == code && error.message.contains(text));
    assert!(is_expected, "expected {code} {text:?}, got {outcome:?}");
}

#[track_caller]
pub(crate) fn assert_disconnected(outcome: mysql_async::Result<()>) {
    assert!(outcome.as_ref().is_err_and(mysql_async::Error::is_fatal), "{outcome:?}");
}

pub(crate) async fn eventually(mut check: impl AsyncFnMut() -> Result<(), String>) {
    let wait = Wait::new("the check to pass", TIMEOUT / 2).every(Duration::from_millis(20));
    while let Err(last) = check().await {
        wait.retry_after(last).await.unwrap();
    }
}
