//! The proxy as a whole: it accepts clients, follows the route, and drains at shutdown.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::client_login::MAX_LOGIN_BYTES;
use crate::error::TOO_MANY_CONNECTIONS;
use crate::mutex::lock;
use crate::options::{Options, Primary, Route};
use crate::session::{self, FIRST_ID};
use crate::shared::{Drain, Shared, View, nested};
use crate::tls::TlsError;
use crate::wire::Wire;
use crate::{metric, monitor, shedding};

const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const PASSWORD_SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`, which usually means that the process has run out of file descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long clients are still accepted at shutdown, because a Service routes to a terminating pod for a moment.
const ENDPOINT_REMOVAL_DELAY: Duration = Duration::from_secs(2);
/// The end of a shutdown, in which the remaining sessions are closed between transactions.
const FINAL_DRAIN_TIME: Duration = Duration::from_secs(1);

/// A proxy for one group. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    /// Random, so that two proxies are unlikely to give out the same connection IDs.
    first_id: u32,
}

impl Proxy {
    /// Reads the certificates and generates the keys.
    ///
    /// # Errors
    /// If a certificate or key is unusable.
    pub fn new(options: Options) -> Result<Self, TlsError> {
        let mut random = [0; 4];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| TlsError::Generate)?;
        Ok(Self {
            shared: Arc::new(Shared::new(options)?),
            first_id: u32::from_le_bytes(random),
        })
    }

    /// Returns once the proxy has registered on a primary for the first time.
    pub async fn ready(&self) {
        let _ = self.shared.greeting.subscribe().wait_for(Option::is_some).await;
    }

    /// Sets the server that a planned failover is promoting, so that held sessions can already log in. It must have all of
    /// the source's transactions: a new password that it does not know yet could lock the account.
    pub fn set_target(&self, target: Option<Primary>) {
        let has_changed = |view: &mut View| std::mem::replace(&mut view.target, target) != view.target;
        self.shared.view.send_if_modified(has_changed);
    }

    /// Serves clients until `shutdown` completes, and then drains them.
    pub fn serve(
        self,
        listener: TcpListener,
        routes: watch::Receiver<Route>,
        shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let mut background = JoinSet::new();
            let shared = Arc::clone(&self.shared);
            background.spawn(async move { monitor::run(&shared).await });
            background.spawn(follow_routes(Arc::clone(&self.shared), routes));
            background.spawn(forget_passwords(Arc::clone(&self.shared)));
            background.spawn(reload_certificates(Arc::clone(&self.shared)));
            let (mut sessions, limit) = (JoinSet::new(), self.shared.options.drain_timeout);
            let delay = ENDPOINT_REMOVAL_DELAY.min(limit / 4);
            tokio::select! {
                () = self.accept(listener, &mut sessions) => {}
                () = async { shutdown.await; sleep(delay).await } => {}
            }
            let last = FINAL_DRAIN_TIME.min(limit / 10);
            for (drain, time) in [(Drain::Returned, limit - delay - last), (Drain::All, last)] {
                self.shared.view.send_modify(|view| view.drain = drain);
                let _ = timeout(time, async { while sessions.join_next().await.is_some() {} }).await;
            }
            if !sessions.is_empty() {
                tracing::warn!(
                    sessions = sessions.len(),
                    "closing sessions that did not finish within shutdown-grace"
                );
            }
        })
    }

    async fn accept(&self, listener: TcpListener, sessions: &mut JoinSet<u32>) {
        let (mut id, mut used) = (self.first_id, std::collections::HashSet::new());
        loop {
            let accepted = tokio::select! {
                biased;
                Some(Ok(ended)) = sessions.join_next() => {
                    used.remove(&ended);
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) if sessions.len() >= self.shared.options.max_connections => refuse(stream).await,
                Ok((stream, peer)) => {
                    while !(FIRST_ID..2 * FIRST_ID).contains(&id) || !used.insert(id) {
                        id = FIRST_ID + id.wrapping_add(1) % FIRST_ID;
                    }
                    let shared = Arc::clone(&self.shared);
                    sessions.spawn(async move {
                        session::serve(shared, stream, peer, id).await;
                        id
                    });
                    id += 1;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a client connection");
                    sleep(ACCEPT_RETRY_INTERVAL).await;
                }
            }
        }
    }
}

/// Sends an error in place of the greeting. It fits into the empty socket buffer, so no client can delay this.
async fn refuse(stream: TcpStream) {
    metric::count_dropped("connection-limit");
    let mut error = TOO_MANY_CONNECTIONS.with("too many connections (proxy.max-connections)");
    error.state = None;
    if let Ok(mut client) = Wire::new(stream, MAX_LOGIN_BYTES) {
        let _ = client.send(&error.encode()).await;
    }
}

async fn follow_routes(shared: Arc<Shared>, mut routes: watch::Receiver<Route>) {
    loop {
        let route = routes.borrow_and_update().clone();
        shared.login_checks.reset();
        let is_shedding = matches!(route, Route::Switching { .. })
            && !shared.view.borrow().is_holding
            && shedding::is_needed(&shared);
        change_view(&shared, |view| apply_route(view, &route, is_shedding));
        // If the API server or the fencer is down, the run stalls while its source may still be writable. Sessions
        // return to it before their hold expires. They verify that it is writable, and otherwise keep waiting.
        let give_up = async {
            if let Route::Switching { fence_grace } = route {
                if is_shedding {
                    shedding::finish(&shared).await;
                    change_view(&shared, |view| {
                        apply_route(view, &route, false);
                        view.late_grace_end = Some(Instant::now() + fence_grace);
                    });
                }
                let limit = shared.options.hold_timeout * 3 / 4;
                // The transactions of released sessions get the second half of the grace period to finish.
                let releases = timeout(limit.min(fence_grace / 2), nested::resolve_stalls(&shared));
                let _ = tokio::join!(releases, sleep(limit));
                tracing::warn!("the planned failover has not completed; sessions resume if its source is writable");
                shared.view.send_modify(|view| view.is_holding = false);
            }
            std::future::pending().await
        };
        tokio::select! {
            Ok(_) = routes.wait_for(|next| *next != route) => {}
            () = give_up => {}
        }
    }
}

fn change_view(shared: &Shared, change: impl FnOnce(&mut View)) {
    shared.view.send_modify(change);
    metric::set_holding(shared.view.borrow().open_primary().is_none());
    shared.wake_monitor.notify_one();
}

fn apply_route(view: &mut View, route: &Route, is_shedding: bool) {
    view.is_holding = matches!(route, Route::Switching { .. }) && !is_shedding;
    (view.is_shedding, view.late_grace_end) = (is_shedding, None);
    let next = match route {
        Route::Switching { .. } => return,
        Route::Primary(primary) => Some(primary),
        Route::Lost => None,
    };
    // A new address for the same site applies to new connections only.
    if view.primary.as_ref().map(|old| &old.address.site) != next.map(|new| &new.address.site) {
        view.generation += 1;
    }
    view.primary = next.cloned();
}

async fn forget_passwords(shared: Arc<Shared>) {
    loop {
        sleep(PASSWORD_SWEEP_INTERVAL).await;
        shared.passwords.forget_unused(Instant::now());
    }
}

async fn reload_certificates(shared: Arc<Shared>) {
    loop {
        sleep(TLS_RELOAD_INTERVAL).await;
        let (current, options) = (lock(&shared.tls).clone(), shared.options.tls.clone());
        match tokio::task::spawn_blocking(move || current.reload(&options)).await {
            Ok(Ok(reloaded)) => *lock(&shared.tls) = reloaded,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot reload the proxy's certificates; keeping the previous ones")
            }
            Err(_runtime_stopped) => return,
        }
    }
}
