//! The clients of this program, given to the loop that ships for every sidecar.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::error_log::ErrorLog;
use bloodraven_controllers::sidecar::{Question, Report, SidecarContext, SidecarLoop, specs};
use bloodraven_failover::lease::sidecar::PersistedState;
use bloodraven_kubernetes::{ConnectOptions, KubernetesLeases, KubernetesStore, StoreOptions};
use bloodraven_mysql::{ClientTls, LocalOptions, LocalServer};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context, ReadinessCheck, listen};
use bloodraven_sidecars::{Answer, Credentials, Request, Responder, SidecarClient, serve};
use bloodraven_types::{GroupKey, SiteName};
use futures::channel::oneshot;
use futures::stream::unfold;
use tokio::sync::mpsc;

use crate::config::SidecarConfig;
use crate::promises::PromiseFile;
use crate::report;

/// How long the holder goes on once it is asked to end. A pod whose sidecar is an init container ends mysqld first: a look that finds it gone
/// gives the lease back, and another site takes over without waiting for its end. Elsewhere mysqld outlives this, and the lease runs out.
const LAST_LOOKS: Duration = Duration::from_secs(1);
/// Questions of peers and controllers that may wait for the loop.
const QUESTIONS: usize = 32;
/// How long the peers and the store may take: within one renewal, so that each has its turn.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Brings the questions of peers and controllers to the loop.
#[derive(Clone)]
struct QuestionSender(mpsc::Sender<Question>);

impl Responder for QuestionSender {
    async fn answer(&self, request: Request) -> Answer {
        let (sender, answered) = oneshot::channel();
        let gone = || Answer::Refused("the sidecar is ending".to_owned());
        if self.0.send((request, sender)).await.is_err() {
            return gone();
        }
        answered.await.unwrap_or_else(|_| gone())
    }
}

/// Makes everything, begins to take questions and starts the loop.
pub(crate) async fn start(context: &Context<SidecarConfig>) -> Result<(), BoxError> {
    let config = &context.config;
    let (common, own) = (config.common(), &config.sidecar);
    let namespace = common.kubernetes.namespace.clone().unwrap_or_default();
    let group = GroupKey::new(namespace, own.group.clone());
    let site = SiteName::from(own.site.as_str());
    let client = bloodraven_kubernetes::connect(&ConnectOptions {
        kubeconfig: common.kubernetes.kubeconfig.clone(),
        program: "sidecar",
    })
    .await?;
    let options = StoreOptions {
        instance: common.instance.clone(),
        ..StoreOptions::default()
    };
    let store = KubernetesStore::new(client.clone(), context.clock, options);
    let credentials = Credentials::follow(&own.identity(), context.clock)?;
    let reporter = reporter(context.health.check("lease-path"));
    let ctx = SidecarContext {
        shut_out_lock: Arc::default(),
        group: group.clone(),
        server: Arc::new(LocalServer::new(server_beside(config))),
        leases: KubernetesLeases::new(client, context.clock, REQUEST_TIMEOUT),
        peers: SidecarClient::new(credentials.clone(), Some(site.clone()), REQUEST_TIMEOUT)
            .allowing(common.mysql.allowed_hosts()?),
        file: PromiseFile::open(&own.state_dir)?,
        clock: context.clock,
        report: Arc::clone(&reporter),
        error_log: ErrorLog::default(),
    };
    let listener = listen(own.listen)
        .await
        .map_err(|error| format!("sidecar.listen = {}: {error}", own.listen))?;
    let (sender, questions) = mpsc::channel(QUESTIONS);
    let (served, cancel) = (credentials.clone(), context.cancel.clone());
    context.tasks.spawn_loop("questions", async move {
        cancel
            .run_until_cancelled(serve(listener, served, group, QuestionSender(sender)))
            .await;
        Ok::<(), BoxError>(())
    });
    let can_kill = own.pid_file.is_some();
    let left = PersistedState {
        promises: ctx.file.record(),
        shut_out: ctx.file.is_closed(),
    };
    let specs = specs((store, context.clock), ctx.group.clone(), site.clone(), can_kill);
    let actor = SidecarLoop::new((ctx, context.clock), site, left, reporter, move || credentials.end());
    let questions = unfold(questions, |mut questions| async move {
        questions.recv().await.map(|question| (question, questions))
    });
    let cancel = context.cancel.clone();
    context.tasks.spawn_loop("holder", async move {
        Box::pin(outlive(cancel.cancelled(), actor.live(questions, specs))).await;
        Ok::<(), BoxError>(())
    });
    Ok(())
}

/// How the server beside this program is reached.
fn server_beside(config: &SidecarConfig) -> LocalOptions {
    let (mysql, own) = (&config.common().mysql, &config.sidecar);
    LocalOptions {
        socket: own.socket.clone(),
        host: own.host.clone(),
        port: own.port,
        tls: ClientTls {
            mode: own.tls.mode,
            authority: own.tls.ca_file.clone(),
            certificate: own.tls.cert_file.clone().zip(own.tls.key_file.clone()),
        },
        user: mysql.user.clone(),
        password: mysql.admin_password(),
        look_timeout: Duration::from_secs(1),
        fence_timeout: Duration::from_secs(2),
        pid_file: own.pid_file.clone(),
    }
}

/// Lives on for the last looks once it is asked to end.
async fn outlive(asked_to_end: impl Future<Output = ()>, life: impl Future<Output = ()>) {
    let last_looks = async {
        asked_to_end.await;
        tokio::time::sleep(LAST_LOOKS).await;
    };
    tokio::select! {
        () = life => {}
        () = last_looks => {}
    }
}

/// Metrics, log lines, and whether the path of the lease is sound.
fn reporter(ready: ReadinessCheck) -> bloodraven_controllers::sidecar::Reporter {
    Arc::new(move |report| match report {
        Report::Notice(notice) => report::say(notice),
        Report::LetGo(commits) => report::let_go(commits),
        Report::State(sidecar, now) => {
            let problems = sidecar.problems(now);
            if let Some(holder) = sidecar.holder() {
                report::gauges(holder, now, sidecar.holds_guard(), problems.len());
            }
            if problems.is_empty() {
                ready.ready();
            } else {
                ready.unready(problems.join("; "));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The holder goes on for one second after it is asked to end, in which it sees that mysqld has ended before it, and no longer.
    #[tokio::test(start_paused = true)]
    async fn it_looks_on_for_a_second() {
        let began = Instant::now();
        let asked = tokio::time::sleep(Duration::from_secs(60));
        outlive(asked, std::future::pending()).await;
        assert_eq!(began.elapsed(), Duration::from_secs(60) + LAST_LOOKS);
    }
}
