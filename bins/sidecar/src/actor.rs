//! Connects the sidecar loop from `bloodraven_controllers` to this binary's MySQL, Kubernetes and peer clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_controllers::common::error_log::ErrorLog;
use bloodraven_controllers::sidecar::{
    GroupSource, IncomingRequest, Report, SidecarContext, SidecarLoop, follow_settings,
};
use bloodraven_kubernetes::{
    ConnectOptions, GroupEvent, KubernetesLeases, KubernetesStore, KubernetesVolumes, StoreOptions,
    watch_group_sparingly,
};
use bloodraven_lease::ServerState;
use bloodraven_lease::sidecar::{Notice, PersistedState};
use bloodraven_mysql::{ClientTls, LocalOptions, LocalServer};
use bloodraven_ports::GroupStore;
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context, ReadinessCheck, listen};
use bloodraven_sidecar_api::{Answer, Credentials, Request, Responder, SidecarClient, serve};
use bloodraven_types::binary_logs::BinaryLogReport;
use bloodraven_types::encryption::NeededKey;
use bloodraven_types::lease::UnfencedShutdown;
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::stream::unfold;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::config::SidecarConfig;
use crate::lifecycle::{self, HookGroups, PendingStop};
use crate::promises::PromiseFile;
use crate::rewind::{Rewinder, TailReport};
use crate::roles::Roles;
use crate::saved_tails::SavedTails;
use crate::shutdown::{FenceMark, ShutdownFence};
use crate::shutdown_watch::ShutdownWatch;
use crate::volume::Grower;
use crate::{keyring, purger, report};

/// How long the lease holder keeps running after a shutdown signal. When the sidecar is an init container, the pod
/// stops mysqld first. A probe that finds mysqld gone releases the lease, so another site can take over without waiting
/// for it to expire. In other deployments mysqld outlives the sidecar, and the lease expires.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How many requests from peers and controllers can be queued for the loop.
const REQUEST_QUEUE_CAPACITY: usize = 32;
/// Timeout for requests to peers and the API server. Short enough that both can be tried within one renewal.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards requests from peers and controllers to the loop.
#[derive(Clone)]
struct RequestSender {
    requests: mpsc::Sender<IncomingRequest>,
    saved_tail: watch::Receiver<TailReport>,
    binary_logs: watch::Receiver<BinaryLogReport>,
    needed_key: watch::Receiver<Option<NeededKey>>,
    shutdown: ShutdownWatch,
    stop: PendingStop,
}

impl Responder for RequestSender {
    async fn handle(&self, from: Option<SiteName>, request: Request) -> Answer {
        let (answer, answered) = oneshot::channel();
        let gone = || Answer::Refused("the sidecar is shutting down".to_owned());
        if self
            .requests
            .send(IncomingRequest { from, request, answer })
            .await
            .is_err()
        {
            return gone();
        }
        let mut answer = answered.await.unwrap_or_else(|_| gone());
        if let Answer::Status(status) = &mut answer {
            let tail = self.saved_tail.borrow().clone();
            status.saved_tail = tail.saved;
            status.problems.extend(tail.problem);
            status.problems.extend(self.stop.problem());
            status.binary_logs = Some(self.binary_logs.borrow().clone());
            status.needed_key.clone_from(&self.needed_key.borrow());
            status.unfenced_shutdown = self.shutdown.current();
        }
        answer
    }
}

/// Creates the clients, starts serving requests and starts the loop.
pub(crate) async fn start(context: &Context<SidecarConfig>) -> Result<(), BoxError> {
    let config = &context.config;
    let (common, own) = (config.common(), &config.sidecar);
    let namespace = common.kubernetes.namespace.clone().unwrap_or_default();
    let group = GroupKey::new(namespace, own.group.clone());
    let site = SiteName::from(own.site.as_str());
    report::export_identity(&group, &site);
    let client = bloodraven_kubernetes::connect(&ConnectOptions {
        kubeconfig: common.kubernetes.kubeconfig.clone(),
        component: "sidecar",
    })
    .await?;
    let options = StoreOptions {
        instance: common.instance.clone(),
        ..StoreOptions::default()
    };
    let store = KubernetesStore::new(client.clone(), context.clock, options);
    let watch = watch_group_sparingly(client.clone(), &group).filter_map(|event| {
        std::future::ready(match event {
            GroupEvent::Applied(group) => Some(Some(*group)),
            GroupEvent::Deleted { .. } | GroupEvent::Unreadable { .. } => Some(None),
            GroupEvent::Listed => None,
        })
    });
    let credentials = Credentials::load_and_watch(&own.identity(), context.clock)?;
    let roles = Roles::serve(&context.health, &site);
    let reporter = reporter(
        context.health.register_check("lease-path"),
        roles.clone(),
        FenceMark::new(&own.state_dir),
    );
    let ctx = SidecarContext {
        offline_mode_lock: Arc::default(),
        group: group.clone(),
        server: Arc::new(LocalServer::new(local_server_options(config))),
        leases: KubernetesLeases::new(client.clone(), context.clock, REQUEST_TIMEOUT),
        peers: SidecarClient::new(credentials.clone(), Some(site.clone()), REQUEST_TIMEOUT)
            .with_allowed_hosts(common.mysql.allowed_hosts()?),
        file: PromiseFile::open(&own.state_dir)?,
        clock: context.clock,
        report: Arc::clone(&reporter),
        error_log: ErrorLog::default(),
    };
    let listener = listen(own.listen)
        .await
        .map_err(|error| format!("sidecar.listen = {}: {error}", own.listen))?;
    start_reports(context, Arc::clone(&ctx.server));
    let (latest_group, groups) = watch::channel(None);
    start_grower(
        context,
        KubernetesVolumes::new(client, &group.namespace),
        &site,
        groups.clone(),
    );
    let (shutdown, exit) = start_shutdown_watch(context, Arc::clone(&ctx.server), groups.clone()).await;
    let (requests, questions) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    let (served, cancel) = (credentials.clone(), exit.clone());
    let stop = PendingStop::default();
    let responder = RequestSender {
        requests,
        needed_key: keyring::monitor::start(context),
        binary_logs: start_purger(context, Arc::clone(&ctx.server), groups.clone()),
        saved_tail: start_rewinder(context, store.clone(), &group, groups, shutdown.report.subscribe()),
        shutdown,
        stop: stop.clone(),
    };
    context.tasks.spawn_loop("questions", async move {
        cancel
            .run_until_cancelled(serve(listener, served, group, responder))
            .await;
        Ok::<(), BoxError>(())
    });
    let can_kill = own.pid_file.is_some();
    let left = PersistedState {
        promises: ctx.file.record(),
        enabled_offline_mode: ctx.file.is_closed(),
    };
    let hooks = HookGroups::default();
    let mut update_lifecycle = start_hooks(context, Arc::clone(&ctx.server), ctx.leases.clone(), stop, &hooks);
    let source = GroupSource {
        store,
        key: ctx.group.clone(),
        watch: watch.boxed(),
        needs_reads: Box::new(move || hooks.receiver_count() > 0),
    };
    let on_read = move |group: Option<Group>| {
        roles.record_group(group.clone());
        latest_group.send_replace(group.clone());
        update_lifecycle(group);
    };
    let specs = follow_settings(source, context.clock, site.clone(), can_kill, on_read);
    let actor = SidecarLoop::new(ctx, context.clock, site, left, reporter, move || {
        credentials.earliest_expiry()
    });
    let questions = unfold(questions, |mut questions| async move {
        questions.recv().await.map(|question| (question, questions))
    });
    context.tasks.spawn_loop("holder", async move {
        Box::pin(run_with_shutdown_grace(exit.cancelled(), actor.run(questions, specs))).await;
        Ok::<(), BoxError>(())
    });
    Ok(())
}

fn start_reports(context: &Context<SidecarConfig>, server: Arc<LocalServer>) {
    let cancel = context.cancel.clone();
    context.tasks.spawn_loop("reports", async move {
        let reports = futures::future::join(server.report_free_space(), crate::activity::export(&server));
        cancel.run_until_cancelled(Box::pin(reports)).await;
        Ok::<(), BoxError>(())
    });
}

fn start_grower(
    context: &Context<SidecarConfig>,
    volumes: KubernetesVolumes,
    site: &SiteName,
    groups: watch::Receiver<Option<Group>>,
) {
    let grower = Grower {
        volumes,
        site: site.clone(),
        directory: context.config.sidecar.state_dir.clone(),
        groups,
    };
    let cancel = context.cancel.clone();
    context.tasks.spawn_loop("volume", async move {
        cancel.run_until_cancelled(grower.run()).await;
        Ok::<(), BoxError>(())
    });
}

/// Starts the task that purges binary logs. Returns its latest report.
fn start_purger(
    context: &Context<SidecarConfig>,
    server: Arc<LocalServer>,
    groups: watch::Receiver<Option<Group>>,
) -> watch::Receiver<BinaryLogReport> {
    let (own, cancel) = (&context.config.sidecar, context.cancel.clone());
    let (report, latest) = watch::channel(BinaryLogReport::default());
    let purger = purger::Purger {
        server,
        site: SiteName::new(&own.site),
        clock: context.clock,
        marker: own.state_dir.join("auto-purge"),
        groups,
        report,
    };
    context.tasks.spawn_loop("purger", async move {
        cancel.run_until_cancelled(Box::pin(purger.run())).await;
        Ok::<(), BoxError>(())
    });
    latest
}

/// Starts the task that handles a shutdown without a fence. The token is cancelled when the sidecar may stop responding.
async fn start_shutdown_watch(
    context: &Context<SidecarConfig>,
    server: Arc<LocalServer>,
    groups: watch::Receiver<Option<Group>>,
) -> (ShutdownWatch, CancellationToken) {
    let (own, cancel) = (&context.config.sidecar, context.cancel.clone());
    let watch = ShutdownWatch {
        server,
        site: SiteName::new(&own.site),
        groups,
        logs: own.log_files(),
        file: own.state_dir.join("unfenced-shutdown"),
        report: watch::Sender::default(),
    };
    watch.load().await;
    let exit = CancellationToken::new();
    let (running, delay) = (watch.clone(), exit.clone().drop_guard());
    context.tasks.spawn_loop("shutdown-watch", async move {
        let finished = async {
            cancel.cancelled().await;
            running.finish_report().await;
            drop(delay);
        };
        Box::pin(run_with_shutdown_grace(finished, running.run())).await;
        Ok::<(), BoxError>(())
    });
    (watch, exit)
}

/// Serves the kubelet's endpoints, and answers the `preStop` command if mysqld's directory is shared. Returns the function to
/// call after each read of the group.
fn start_hooks(
    context: &Context<SidecarConfig>,
    server: Arc<LocalServer>,
    leases: KubernetesLeases,
    stop: PendingStop,
    groups: &HookGroups,
) -> impl FnMut(Option<Group>) + Send + use<> {
    let (own, groups) = (&context.config.sidecar, groups.clone());
    let fence = ShutdownFence {
        server,
        mark: FenceMark::new(&own.state_dir),
    };
    let update = lifecycle::serve(&context.health, SiteName::new(&own.site), groups.clone(), fence.clone());
    if let Some(file) = own.pid_file.as_ref().map(|pid_file| pid_file.with_file_name("prestop")) {
        let (site, cancel) = (SiteName::new(&own.site), context.cancel.clone());
        context.tasks.spawn_loop("prestop", async move {
            let answers = lifecycle::serve_hook_file(&file, site, groups, fence, |is_stopping| {
                stop.record_hook(is_stopping);
                leases.announce_stop(is_stopping);
            });
            cancel.run_until_cancelled(answers).await;
            Ok::<(), BoxError>(())
        });
    }
    update
}

/// Starts the task that saves tails, if the binary logs are available. Returns the latest saved tail.
fn start_rewinder(
    context: &Context<SidecarConfig>,
    store: impl GroupStore,
    key: &GroupKey,
    groups: watch::Receiver<Option<Group>>,
    shutdown: watch::Receiver<Option<UnfencedShutdown>>,
) -> watch::Receiver<TailReport> {
    let own = &context.config.sidecar;
    let tails = SavedTails::new(&own.state_dir, own.keyring_file.clone());
    let (latest, saved_tail) = watch::channel(TailReport {
        saved: tails.read_latest(),
        problem: None,
    });
    if let Some((logs, pid_file)) = own.log_files().zip(own.pid_file.clone()) {
        let rewinder = Rewinder {
            store,
            key: key.clone(),
            site: SiteName::new(&own.site),
            logs,
            pid_file,
            tails,
            fence: FenceMark::new(&own.state_dir),
            shutdown,
            latest,
        };
        let cancel = context.cancel.clone();
        context.tasks.spawn_loop("rewinder", async move {
            cancel.run_until_cancelled(Box::pin(rewinder.run(groups))).await;
            Ok::<(), BoxError>(())
        });
    }
    saved_tail
}

/// Connection options for the local MySQL server.
fn local_server_options(config: &SidecarConfig) -> LocalOptions {
    let (mysql, own) = (&config.common().mysql, &config.sidecar);
    LocalOptions {
        socket: own.socket.clone(),
        host: own.host.clone(),
        port: own.port,
        tls: ClientTls {
            mode: own.tls.mode,
            ca_file: own.tls.ca_file.clone(),
            ca_pem: None,
            server_name: None,
            advice: None,
            certificate: own.tls.cert_file.clone().zip(own.tls.key_file.clone()),
        },
        user: mysql.user.clone(),
        password: mysql.admin_password(),
        probe_timeout: Duration::from_secs(1),
        fence_timeout: Duration::from_secs(2),
        pid_file: own.pid_file.clone(),
    }
}

/// Runs `life` until it completes, or until [`SHUTDOWN_GRACE_PERIOD`] after `shutdown`.
async fn run_with_shutdown_grace(shutdown: impl Future<Output = ()>, life: impl Future<Output = ()>) {
    let grace_period = async {
        shutdown.await;
        tokio::time::sleep(SHUTDOWN_GRACE_PERIOD).await;
    };
    tokio::select! {
        () = life => {}
        () = grace_period => {}
    }
}

/// Turns the loop's reports into metrics, log lines, the role endpoints and the `lease-path` readiness check.
fn reporter(ready: ReadinessCheck, roles: Roles, fence: FenceMark) -> bloodraven_controllers::sidecar::Reporter {
    let has_fenced = AtomicBool::new(false);
    Arc::new(move |report| match report {
        Report::Notice(notice) => {
            has_fenced.fetch_or(matches!(notice, Notice::FenceProven), Ordering::Relaxed);
            report::log_notice(notice);
        }
        Report::CommitsReleased(commits) => report::log_released_commits(commits),
        Report::State(sidecar, now) => {
            let problems = sidecar.problems(now);
            if let Some(holder) = sidecar.holder() {
                // The server's exit ends a fence too.
                if has_fenced.swap(false, Ordering::Relaxed)
                    && matches!(holder.server_state(), ServerState::ReadOnly { .. })
                {
                    fence.record();
                }
                roles.record_server(holder.server_state(), now);
                report::update_gauges(holder, now, sidecar.has_guard_lock(), problems.len());
            }
            if problems.is_empty() {
                ready.set_ready();
            } else {
                ready.set_unready(problems.join("; "));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The holder keeps running for exactly one second after a shutdown signal, so that it can notice that mysqld has
    /// already exited.
    #[tokio::test(start_paused = true)]
    async fn it_keeps_probing_for_a_second() {
        let began = Instant::now();
        let asked = tokio::time::sleep(Duration::from_secs(60));
        run_with_shutdown_grace(asked, std::future::pending()).await;
        assert_eq!(began.elapsed(), Duration::from_secs(60) + SHUTDOWN_GRACE_PERIOD);
    }
}
