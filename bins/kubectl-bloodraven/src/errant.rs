//! `errant`: prints a site's errant transactions, or those that its sidecar saved before they were discarded.

use anyhow::Context as _;
use bloodraven_failover::fitness;
use bloodraven_prerequisites::wire::{Target, Transactions};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName};

use crate::api::Server;
use crate::args::Errant;
use crate::exit;
use crate::servers::args::Access;
use crate::servers::client::Client;
use crate::servers::connections::target;
use crate::servers::download::download;
use crate::servers::passwords;
use crate::servers::route::{Route, open_routes};
use crate::site_work::find_site;

pub(crate) async fn run(server: &Server, options: &Errant) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let site = match find_site(&group, &SiteName::new(&options.site)) {
        Ok(site) => site,
        Err(error) => return Ok(exit::report_error(exit::USAGE, &error.to_string())),
    };
    let (name, status) = (&site.name, fitness::status_of(&group, &site.name));
    let copy;
    let source = if let Some(path) = &options.file {
        Transactions::InFile(path.clone())
    } else if let Some(errant) = status
        .and_then(|status| status.divergent_gtid.as_ref())
        .filter(|_| !options.saved)
    {
        eprintln!("Errant transactions of {name}: {errant}");
        Transactions::OnServer(errant.clone())
    } else if let Some(saved) = status.and_then(|status| status.saved_tail.as_ref()) {
        eprintln!(
            "Unacknowledged transactions of {name}, saved after failover {}: {}",
            saved.run_id, saved.gtid_set
        );
        let advice = || {
            format!(
                "cannot fetch {} from the sidecar; copy it to this machine and pass --file",
                saved.path
            )
        };
        copy = download(server, &group, site, &saved.path).await.with_context(advice)?;
        Transactions::InFile(copy.path().to_owned())
    } else {
        eprintln!(
            "the status shows no such transactions for {name}; a site is compared only while it and the primary respond"
        );
        return Ok(exit::NOT_STARTED);
    };
    let (route, login) = open_login(server, &group, site, &options.access).await?.unzip();
    let printed = Client::start().await?.print(source, login).await;
    printed.map_err(|error| {
        route
            .and_then(|route| route.forwarding_failure())
            .map_or(error, anyhow::Error::msg)
    })?;
    Ok(exit::SUCCESS)
}

/// `None` if no account was given. The route must outlive the connection.
async fn open_login(
    server: &Server,
    group: &Group,
    site: &SiteSpec,
    access: &Access,
) -> anyhow::Result<Option<(Route, Target)>> {
    let Some(administrator) = passwords::administrator_credentials(server, group, access).await? else {
        return Ok(None);
    };
    let credentials = administrator.credentials_for(group, access)?;
    let route = open_routes(server, group, access)
        .await?
        .remove(&site.name)
        .context("the site has no route")?;
    let login = target(site, &route, access, credentials);
    Ok(Some((route, login)))
}
