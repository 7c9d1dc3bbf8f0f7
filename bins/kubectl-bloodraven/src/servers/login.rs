//! Chooses the administrator's account for a site, and the route on which it works.

use anyhow::{Context as _, ensure};
use bloodraven_types::{Group, SiteSpec};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use super::args::Access;
use super::client::Target;
use super::connections::target;
use super::locate::locate_pod;
use super::passwords::{Administrator, Credentials, decode_utf8, trim_password};
use super::route::{Forwarding, Route, open_route};
use crate::cluster::api::ApiServer;

/// The problem of a command for which [`open_login`] has found no account.
pub(crate) const NO_ACCOUNT: &str = "pass --user or --secret, because the server is not a pod of the mysql-group chart";

/// The `given` account or, for a server of the `mysql-group` chart, root. `None` if there is neither. The route must outlive the
/// target's connections.
pub(crate) async fn open_login(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    given: Option<&Administrator>,
    site: &SiteSpec,
    forwarding: Forwarding,
) -> anyhow::Result<Option<(Route, Target)>> {
    let (credentials, forwarding) = match given {
        Some(given) => (given.credentials_for(group, access)?.clone(), forwarding),
        None if access.address.is_empty()
            && let Some(root) = read_chart_root(server, group, site).await? =>
        {
            (root, Forwarding::Always)
        }
        None => return Ok(None),
    };
    let route = open_route(server, group, access, site, forwarding).await?;
    // Anyone who can edit the group chooses its hosts, so root's password goes only to the pod that has it anyway.
    ensure!(
        given.is_some() || route.is_forwarded(),
        route
            .forwarding_failure()
            .unwrap_or_else(|| format!("{} has no pod", site.name))
    );
    let target = target(site, &route, &credentials);
    Ok(Some((route, target)))
}

/// Reads the Secret that the site's pod mounts.
async fn read_chart_root(server: &ApiServer, group: &Group, site: &SiteSpec) -> anyhow::Result<Option<Credentials>> {
    let Some((place, pod)) = locate_pod(server, group, site).await? else {
        return Ok(None);
    };
    let Some(name) = pod.volume_secret("accounts").filter(|_| pod.is_from_chart()) else {
        return Ok(None);
    };
    let api: Api<Secret> = Api::namespaced(server.client(), &place.namespace);
    let secret = api
        .get(name)
        .await
        .with_context(|| format!("reading root's password from Secret {name}"))?;
    let key = format!("key root-password of Secret {name}");
    let bytes = secret
        .data
        .and_then(|mut data| data.remove("root-password"))
        .unwrap_or_default();
    Ok(Some(Credentials {
        user: "root".to_owned(),
        password: trim_password(decode_utf8(&bytes.0, &key)?, &key)?,
    }))
}
