//! Emulates kube-proxy: routes connections to the pod that currently matches a Service's selector.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, ResourceExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::LabError;

/// Pod label that names the site.
pub const SITE_LABEL: &str = "shipstream.io/site";
/// Time allowed for the initial pod list.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a failed pod watch or `accept`.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Pod metadata, which is all that a Service selects on. Deserializing whole pods would add 15 s to the build.
pub(crate) type Pod = PartialObjectMeta<v1::Pod>;

/// An emulated Service: a loopback address that routes each new connection to the pod that currently matches the
/// selector. Existing connections are not rerouted. If no pod matches, a new connection is reset immediately. Dropping
/// the proxy closes the listener and all connections.
#[derive(Debug)]
pub struct ServiceProxy {
    address: SocketAddr,
    target: watch::Receiver<Option<SocketAddr>>,
    _end: DropGuard,
}

impl ServiceProxy {
    /// Listens on a free port of 127.0.0.1 and watches the pods in `namespace` that match `selector`. `sites` maps a
    /// pod's site label to its server's address. Returns after the initial pod list.
    ///
    /// # Errors
    /// `Io` when it cannot listen, `Kube` when the pods cannot be listed.
    pub async fn start(
        client: Client,
        namespace: &str,
        selector: &BTreeMap<String, String>,
        sites: BTreeMap<String, SocketAddr>,
    ) -> Result<Self, LabError> {
        Self::start_on(
            SocketAddr::from(([127, 0, 0, 1], 0)),
            client,
            namespace,
            selector,
            sites,
        )
        .await
    }

    /// Like [`ServiceProxy::start`], but listens on the given address.
    ///
    /// # Errors
    /// As [`ServiceProxy::start`].
    pub async fn start_on(
        listen: SocketAddr,
        client: Client,
        namespace: &str,
        selector: &BTreeMap<String, String>,
        sites: BTreeMap<String, SocketAddr>,
    ) -> Result<Self, LabError> {
        let path = std::path::PathBuf::from(listen.to_string());
        let listener = TcpListener::bind(listen)
            .await
            .map_err(|source| LabError::io("listen on", &path, source))?;
        let address = listener
            .local_addr()
            .map_err(|source| LabError::io("listen on", &path, source))?;
        let end = CancellationToken::new();
        let (sender, mut target) = watch::channel(None);
        let labels = selector
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect::<Vec<_>>()
            .join(",");
        let api = Api::namespaced(client, namespace);
        let (listed, first_list) = watch::channel(false);
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(track_pods(api, labels, sites, sender, listed)),
        );
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(accept(listener, target.clone(), end.clone())),
        );
        let proxy_end = end.drop_guard();
        await_first_list(first_list).await?;
        target.mark_unchanged();
        Ok(Self {
            address,
            target,
            _end: proxy_end,
        })
    }

    /// The address to connect to.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address that a new connection would be routed to.
    #[must_use]
    pub fn target(&self) -> Option<SocketAddr> {
        *self.target.borrow()
    }

    /// Subscribes to changes of the target.
    #[must_use]
    pub fn watch_target(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.target.clone()
    }
}

async fn await_first_list(mut listed: watch::Receiver<bool>) -> Result<(), LabError> {
    let doing = "listing pods for a service proxy";
    tokio::time::timeout(FIRST_LIST_TIMEOUT, listed.wait_for(|done| *done))
        .await
        .map_err(|error| LabError::kube(doing, error))?
        .map_err(|error| LabError::kube(doing, error))
        .map(drop)
}

/// Keeps the target in sync with the pods. While the API server is unreachable, the last known target is kept.
async fn track_pods(
    api: Api<Pod>,
    labels: String,
    sites: BTreeMap<String, SocketAddr>,
    target: watch::Sender<Option<SocketAddr>>,
    listed: watch::Sender<bool>,
) {
    let mut pods = Pods {
        sites,
        current: HashMap::new(),
        listing: HashMap::new(),
    };
    loop {
        let mut events = watcher::watcher(api.clone(), watcher::Config::default().labels(&labels)).boxed();
        loop {
            match events.try_next().await {
                Ok(Some(event)) => {
                    if pods.apply_event(event) {
                        let now = pods.target();
                        target.send_if_modified(|old| std::mem::replace(old, now) != now);
                        listed.send_replace(true);
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    tracing::debug!(%error, "pod watch failed; retrying");
                    break;
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The pods that match, by name.
struct Pods {
    sites: BTreeMap<String, SocketAddr>,
    current: HashMap<String, SocketAddr>,
    listing: HashMap<String, SocketAddr>,
}

impl Pods {
    /// Applies a watch event. Returns whether the set of pods is complete afterwards.
    fn apply_event(&mut self, event: Event<Pod>) -> bool {
        match event {
            Event::Init => {
                self.listing.clear();
                false
            }
            Event::InitApply(pod) => {
                self.listing.extend(self.entry(&pod));
                false
            }
            Event::InitDone => {
                self.current = std::mem::take(&mut self.listing);
                true
            }
            Event::Apply(pod) => {
                self.current.remove(&pod.name_any());
                self.current.extend(self.entry(&pod));
                true
            }
            Event::Delete(pod) => {
                self.current.remove(&pod.name_any());
                true
            }
        }
    }

    fn entry(&self, pod: &Pod) -> Option<(String, SocketAddr)> {
        let site = pod.labels().get(SITE_LABEL)?;
        let deleted = pod.metadata.deletion_timestamp.is_some();
        self.sites
            .get(site)
            .filter(|_| !deleted)
            .map(|address| (pod.name_any(), *address))
    }

    /// The address of the first matching pod by name. A correct selector matches only one pod.
    fn target(&self) -> Option<SocketAddr> {
        self.current.iter().min().map(|(_, address)| *address)
    }
}

async fn accept(listener: TcpListener, target: watch::Receiver<Option<SocketAddr>>, end: CancellationToken) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            // The process may be temporarily out of file descriptors.
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        let address = *target.borrow();
        tokio::spawn(end.clone().run_until_cancelled_owned(relay(client, address)));
    }
}

async fn relay(mut client: TcpStream, address: Option<SocketAddr>) {
    let server = match address {
        Some(address) => TcpStream::connect(address).await.ok(),
        None => None,
    };
    let Some(mut server) = server else {
        // Reset the connection instead of leaving it hanging, as a Service without endpoints does.
        let _ = client.set_zero_linger();
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    if tokio::io::copy_bidirectional(&mut client, &mut server).await.is_err() {
        // Propagate the broken server connection to the client as a reset, as if there were no proxy.
        let _ = client.set_zero_linger();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};
    use std::net::SocketAddr;

    use kube::runtime::watcher::Event;

    use super::{Pod, Pods, SITE_LABEL};

    fn pod(name: &str, site: &str) -> Pod {
        serde_json::from_value(serde_json::json!({"metadata": {"name": name, "labels": {SITE_LABEL: site}}})).unwrap()
    }

    /// A partial list changes nothing, a complete list replaces all pods, and other events change one pod each.
    #[test]
    fn target_follows_the_events() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let sites = BTreeMap::from([("iad".to_owned(), address(1)), ("pdx".to_owned(), address(2))]);
        let mut pods = Pods {
            sites,
            current: HashMap::new(),
            listing: HashMap::new(),
        };
        assert!(pods.apply_event(Event::Apply(pod("a", "iad"))));
        assert_eq!(pods.target(), Some(address(1)));
        pods.apply_event(Event::Init);
        assert!(!pods.apply_event(Event::InitApply(pod("b", "pdx"))));
        assert_eq!(pods.target(), Some(address(1)));
        assert!(pods.apply_event(Event::InitDone));
        assert_eq!(pods.target(), Some(address(2)));
        pods.apply_event(Event::Delete(pod("b", "pdx")));
        assert_eq!(pods.target(), None);
        pods.apply_event(Event::Apply(pod("c", "elsewhere")));
        assert_eq!(pods.target(), None);
    }
}
