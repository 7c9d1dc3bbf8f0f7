//! Logs a held session in to the target of a planned failover while that server is being promoted. This takes the
//! handshake, which costs five round trips and most of a move's processor time, out of the client's pause.

use bloodraven_ports::ServerAddress;

use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::{Shared, View};
use crate::upstream::{Credentials, Upstream};

/// A connection on which nothing has been sent since the login.
pub(super) struct EarlyLogin {
    address: ServerAddress,
    server: Upstream,
}

impl EarlyLogin {
    /// Returns the connection if it leads to `primary`, and closes it otherwise.
    pub(super) async fn into_connection_to(self, primary: &Primary) -> Option<Upstream> {
        if self.address == primary.address {
            return Some(self.server);
        }
        self.server.quit().await;
        None
    }
}

/// Waits until sessions may attach. Meanwhile logs in to the target once, if `credentials` are given. A failure is left
/// for the regular login to report.
pub(super) async fn wait_for_primary(shared: &Shared, credentials: Option<&Credentials>) -> Option<EarlyLogin> {
    let mut views = shared.view.subscribe();
    let is_open = |view: &View| view.open_primary().is_some();
    let target = {
        let view = views
            .wait_for(|view| is_open(view) || view.target.is_some())
            .await
            .ok()?;
        view.target.clone().filter(|_| !is_open(&view))?
    };
    let is_abandoned = |view: &View| {
        let mut servers = view.target.iter().chain(view.open_primary());
        servers.all(|server| server.address != target.address)
    };
    let login = async {
        let _permit = shared.logins.acquire().await;
        let connector = lock(&shared.tls).connector.clone();
        Upstream::connect(&shared.options, connector, &target, credentials?)
            .await
            .ok()
    };
    let login = tokio::select! {
        login = login => login,
        _ = views.wait_for(is_abandoned) => None,
    };
    // The sender outlives every session.
    let _ = views.wait_for(is_open).await;
    let address = target.address;
    login.map(|(server, _)| EarlyLogin { address, server })
}
