//! Who follows whom: a channel that asks by GTIDs, to the primary.

use bloodraven_types::SiteName;
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};

use crate::accounts;
use crate::facts::{Channel, Server};
use crate::finding::Finding;
use crate::plan::{Act, Need, Stage, Step};
use crate::role::Role;
use crate::sql::{Sql, quoted};
use crate::survey::View;
use crate::variables::run;

/// The longest pause between two heartbeats, in seconds: by them a lost primary is told from an idle one.
const HEARTBEAT: u64 = 5;

/// What a site lacks that is to follow the primary.
pub(crate) fn needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let Some((primary, source)) = view
        .primary
        .as_ref()
        .and_then(|name| view.survey.servers.get_key_value(name))
    else {
        return Vec::new();
    };
    if site == primary {
        return of_primary(site, server).into_iter().collect();
    }
    match server.channels.as_slice() {
        [] => vec![new_follower(view, site, server, source)],
        [_] if source.has_data && !server.has_data && source.executed.subtract(&server.executed).is_empty() => {
            vec![without_copy(view, site, "it replicates")]
        }
        [channel] => follower(view, site, channel),
        several => {
            let detail = format!(
                "it has {} replication channels, and a failover moves one",
                several.len()
            );
            let mend = "RESET REPLICA ALL FOR CHANNEL '…' for those that do not come from the primary";
            vec![Need::by_hand(Finding::error(detail).at(site).mended_by(mend))]
        }
    }
}

fn of_primary(site: &SiteName, server: &Server) -> Option<Need> {
    let channel = server.channels.first()?;
    let detail = format!("it is to be the primary and follows {}", channel.source);
    Some(Need::by_hand(Finding::error(detail).at(site).mended_by(
        "name the site that it follows as the primary, or end replication there by hand (STOP REPLICA; RESET REPLICA ALL)",
    )))
}

fn follower(view: &View<'_>, site: &SiteName, channel: &Channel) -> Vec<Need> {
    if !channel.name.is_empty() {
        let on = quoted(&channel.name);
        let detail = format!("its replication channel has the name {on}, and a failover moves the one without a name");
        let mend = format!(
            "STOP REPLICA FOR CHANNEL {on}; RESET REPLICA ALL FOR CHANNEL {on}; then kubectl bloodraven prepare {}",
            view.survey.group.key.name
        );
        return vec![Need::by_hand(Finding::error(detail).at(site).mended_by(mend))];
    }
    if !channel.errors.is_empty() {
        let detail = format!("replication has stopped: {}", channel.errors.join("; "));
        let mend = format!(
            "mend what the error names on that server, then START REPLICA; or replace its data: kubectl bloodraven reclone {} {site}",
            view.survey.group.key.name
        );
        return vec![Need::by_hand(Finding::error(detail).at(site).mended_by(mend))];
    }
    let mut found = Vec::new();
    if !channel.auto_position || channel.heartbeat_seconds > HEARTBEAT {
        let detail = if channel.auto_position {
            format!(
                "its source says only every {} s that it is alive, by which a lost primary is noticed",
                channel.heartbeat_seconds
            )
        } else {
            "it follows by positions in binary logs, which mean nothing at another primary (SOURCE_AUTO_POSITION=0)"
                .to_owned()
        };
        let change = "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400, \
                      SOURCE_HEARTBEAT_PERIOD = 1";
        let statements = ["STOP REPLICA", change, "START REPLICA"];
        // A failover sets the heartbeat when it re-points the replica, so a slow one does not stop it.
        let rate = if channel.auto_position {
            Finding::warning
        } else {
            Finding::error
        };
        found.push(view.prepared(rate(detail).at(site), follow(site, statements.map(Sql::new).to_vec())));
    } else if !channel.runs {
        let start = vec![Sql::new("START REPLICA")];
        found.push(view.prepared(Finding::error("replication does not run").at(site), follow(site, start)));
    }
    found
}

fn follow(site: &SiteName, statements: Vec<Sql>) -> Vec<Step> {
    let wait = Step {
        stage: Stage::Channels,
        site: site.clone(),
        act: Act::AwaitReplication,
    };
    vec![run(Stage::Channels, site, statements), wait]
}

/// A site that lacks data which replication does not bring.
fn without_copy(view: &View<'_>, site: &SiteName, how: &str) -> Need {
    let (name, primary) = (&view.survey.group.key.name, view.primary.as_ref());
    let detail = format!(
        "{how}, and has no copy of the data of {}",
        primary.map_or("", SiteName::as_str)
    );
    let mend = format!("kubectl bloodraven reclone {name} {site} --cold, once the controllers run");
    Need::by_hand(Finding::error(detail).at(site).mended_by(mend))
}

/// A site that has never followed another one, or no longer does.
fn new_follower(view: &View<'_>, site: &SiteName, server: &Server, source: &Server) -> Need {
    let group = view.survey.group;
    let name = &group.key.name;
    let primary = view.primary.as_ref().map_or("", SiteName::as_str);
    let finding = |why: &str| Finding::error(format!("it does not follow {primary}{why}")).at(site);
    let own = server.executed.subtract(&source.executed);
    if !own.is_empty() {
        let why = format!(
            ", and holds {} transactions that {primary} does not: {own}",
            own.count()
        );
        let mend = format!("kubectl bloodraven reclone {name} {site} --gtid-prefix …, which throws them away");
        return Need::by_hand(finding(&why).mended_by(mend));
    }
    // Data from before GTIDs is in no set, so that equal sets prove nothing: only tables do.
    let has_common_history = !server.executed.is_empty();
    if !source.purged.subtract(&server.executed).is_empty()
        || source.has_data && !(server.has_data && has_common_history)
    {
        return without_copy(view, site, &format!("it does not follow {primary}"));
    }
    if server.has_data && !source.has_data {
        let mend = format!("kubectl bloodraven prepare {name} --primary {site}, if its data is the one to keep");
        return Need::by_hand(finding(", has tables, and the primary has none").mended_by(mend));
    }
    let login = view.survey.logins.iter().find(|login| login.role == Role::Replication);
    let spec = view.primary.as_ref().and_then(|primary| group.site(primary));
    let (Some(login), Some(spec)) = (login.filter(|login| login.has_password), spec) else {
        let mend =
            format!("kubectl bloodraven prepare {name} --account replication=SECRET, a Secret with its password");
        return Need::by_hand(finding("").mended_by(mend));
    };
    let tls = view.survey.replication_tls;
    if accounts::takes_certificate(login, source) && tls.is_none_or(|tls| tls.certificate.is_none()) {
        let mend = format!(
            "kubectl bloodraven prepare {name} --replication-cert-file FILE --replication-key-file FILE, as {site} has them on its host"
        );
        let why = format!(", and {} has to show a certificate there (REQUIRE X509)", login.user);
        return Need::by_hand(finding(&why).mended_by(mend));
    }
    let host = spec.host.trim_start_matches('[').trim_end_matches(']');
    let change = Sql::new(format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = {}, SOURCE_PORT = {}, SOURCE_USER = {}, SOURCE_PASSWORD = ",
        quoted(host),
        spec.port,
        quoted(&login.user)
    ));
    let change = change.password(Role::Replication).then(&format!(
        ", SOURCE_AUTO_POSITION = 1, {}, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1, \
         SOURCE_RETRY_COUNT = 86400, SOURCE_HEARTBEAT_PERIOD = 1",
        protection(tls, source)
    ));
    view.prepared(finding(""), follow(site, vec![change, Sql::new("START REPLICA")]))
}

/// The options of `CHANGE REPLICATION SOURCE TO` that protect the connection to this source.
fn protection(wanted: Option<&ChannelTls>, source: &Server) -> String {
    let Some(tls) = wanted else {
        return format!("SOURCE_SSL = {}", u8::from(source.certificate_end.is_some()));
    };
    let mut options = format!("SOURCE_SSL = {}", u8::from(tls.mode != TlsMode::Disabled));
    if let Some(authority) = &tls.authority {
        let checks_name = u8::from(tls.mode == TlsMode::VerifyIdentity);
        options.push_str(&format!(
            ", SOURCE_SSL_CA = {}, SOURCE_SSL_VERIFY_SERVER_CERT = {checks_name}",
            quoted(authority)
        ));
    }
    if let Some(ChannelCertificate { file, key }) = &tls.certificate {
        options.push_str(&format!(
            ", SOURCE_SSL_CERT = {}, SOURCE_SSL_KEY = {}",
            quoted(file),
            quoted(key)
        ));
    }
    options
}
