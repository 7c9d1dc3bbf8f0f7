//! Checks the replication topology: each replica needs one GTID-based channel to the primary.

use bloodraven_group::{fitness, standby};
use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::sql::quoted;
use bloodraven_types::text::counted;
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};
use bloodraven_types::{SiteName, plugin};

use crate::accounts;
use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::role::Role;
use crate::sql::Sql;
use crate::survey::View;

/// The maximum heartbeat period. Heartbeats distinguish a lost primary from an idle one.
const MAX_HEARTBEAT_SECONDS: u64 = 5;
const TIMING_OPTIONS: &str = "SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400, SOURCE_HEARTBEAT_PERIOD = 0.1";

/// Finds the problems in a site's replication configuration.
pub(crate) fn find_needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let Some((primary, source)) = view
        .primary
        .as_ref()
        .and_then(|name| view.survey.servers.get_key_value(name))
    else {
        return Vec::new();
    };
    if site == primary {
        return check_primary(view, site, server).into_iter().collect();
    }
    // An administrator may have stopped the applier before a statement that must not be applied.
    if fitness::is_paused(view.survey.group, site) {
        let note = Finding::note("the site is paused, so its replication is left as it is");
        return vec![Need::manual(note.at_site(site))];
    }
    match server.settings.channels.as_slice() {
        [] => vec![check_new_replica(view, site, server, source)],
        [_] if source.has_data && !server.has_data && source.executed.subtract(&server.executed).is_empty() => {
            vec![clone_need(view, site, "the server replicates")]
        }
        [channel] if channel.name.is_empty() && channel.until.is_none() => check_channel(view, site, channel),
        // A named channel or an UNTIL condition violates a rule, and only an administrator may remove it.
        _ => Vec::new(),
    }
}

fn check_primary(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    // The topology manager reports on the channel of a standby's head.
    let channel = server
        .settings
        .channels
        .first()
        .filter(|_| !standby::is_standby(view.survey.group))?;
    let detail = format!("the intended primary replicates from {}", channel.source);
    Some(Need::manual(Finding::error(detail).at_site(site).with_fix(
        "specify its source as the primary, or remove replication on this server (STOP REPLICA; RESET REPLICA ALL)",
    )))
}

fn check_channel(view: &View<'_>, site: &SiteName, channel: &ChannelSettings) -> Vec<Need> {
    if !channel.errors.is_empty() {
        let detail = format!("replication has stopped: {}", channel.errors.join("; "));
        let fix = format!(
            "fix the error on that server, then START REPLICA; or replace its data: {}",
            plugin!(view.survey.group.key, "reclone", site, "--cold")
        );
        return vec![Need::manual(Finding::error(detail).at_site(site).with_fix(fix))];
    }
    // The switch to auto-positioning also sets the heartbeat and starts the threads.
    if !channel.auto_position {
        return Vec::new();
    }
    if channel.heartbeat_seconds > MAX_HEARTBEAT_SECONDS {
        let detail = format!(
            "the replication heartbeat period is {} s, which delays the detection of a lost primary",
            channel.heartbeat_seconds
        );
        // The change deletes the relay log unless the applier runs.
        let change = format!("CHANGE REPLICATION SOURCE TO {TIMING_OPTIONS}");
        let statements = [
            "START REPLICA SQL_THREAD",
            "STOP REPLICA IO_THREAD",
            &change,
            "START REPLICA",
        ];
        let steps = replication_steps(site, Action::Run(statements.map(Sql::new).to_vec()));
        // A failover sets the heartbeat when it re-points the replica, so a slow one does not stop it.
        return vec![view.automatic(Finding::warning(detail).at_site(site), steps)];
    }
    if channel.runs {
        return Vec::new();
    }
    let steps = replication_steps(site, Action::Run(vec![Sql::new("START REPLICA")]));
    vec![view.automatic(Finding::error("replication is not running").at_site(site), steps)]
}

/// The steps that switch a replica to auto-positioning, unless its replication has another problem to fix first.
pub(crate) fn auto_position_steps(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Vec<Step>> {
    let (source, _) = view.survey.servers.get_key_value(view.primary.as_ref()?)?;
    let is_managed = matches!(server.settings.channels.as_slice(), [channel] if channel.until.is_none());
    let is_sound = is_managed && find_needs(view, site, server).is_empty();
    let change = format!("CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1, {TIMING_OPTIONS}");
    let switch = Action::RunStopped {
        statements: vec![Sql::new(change)],
        source: source.clone(),
    };
    is_sound.then(|| replication_steps(site, switch))
}

fn replication_steps(site: &SiteName, change: Action) -> Vec<Step> {
    let step = |act| Step {
        stage: Stage::Channels,
        site: site.clone(),
        act,
    };
    vec![step(change), step(Action::AwaitReplication)]
}

/// The need for a site that lacks data that replication cannot deliver.
fn clone_need(view: &View<'_>, site: &SiteName, how: &str) -> Need {
    let primary = view.primary.as_ref();
    let detail = format!(
        "{how}, and has no copy of the data on {}",
        primary.map_or("", SiteName::as_str)
    );
    let fix = format!(
        "{}, once the controllers are running",
        plugin!(view.survey.group.key, "reclone", site, "--cold")
    );
    Need::manual(Finding::error(detail).at_site(site).with_fix(fix))
}

/// Checks a site that has no replication channel, and plans one if that is safe.
fn check_new_replica(view: &View<'_>, site: &SiteName, server: &Server, source: &Server) -> Need {
    let group = view.survey.group;
    let primary = view.primary.as_ref().map_or("", SiteName::as_str);
    let finding =
        |why: &str| Finding::error(format!("the server does not replicate from {primary}{why}")).at_site(site);
    let own = server.executed.subtract(&source.executed);
    if !own.is_empty() {
        let why = format!(
            ", and has {} that {primary} does not have: {own}",
            counted(own.count(), "errant transaction")
        );
        let fix = format!(
            "{}, which discards them",
            plugin!(view.survey.group.key, "reclone", site, "--gtid-prefix", "PREFIX")
        );
        return Need::manual(finding(&why).with_fix(fix));
    }
    // Data written before GTIDs were enabled is in no GTID set, so equal sets prove nothing. Check for tables too.
    let has_common_history = !server.executed.is_empty();
    if !source.purged.subtract(&server.executed).is_empty()
        || source.has_data && !(server.has_data && has_common_history)
    {
        return clone_need(view, site, &format!("the server does not replicate from {primary}"));
    }
    if server.has_data && !source.has_data {
        let fix = format!(
            "{}, if this site has the data to keep",
            plugin!(view.survey.group.key, "prepare", "--primary", site)
        );
        return Need::manual(finding(", and has tables although the primary has none").with_fix(fix));
    }
    let login = view
        .survey
        .accounts
        .iter()
        .find(|login| login.role == Role::Replication);
    let spec = view.primary.as_ref().and_then(|primary| group.site(primary));
    let (Some(login), Some(spec)) = (login.filter(|login| login.has_password), spec) else {
        let fix = format!(
            "{}, where SECRET holds the account's password",
            plugin!(view.survey.group.key, "prepare", "--account", "replication=SECRET")
        );
        return Need::manual(finding("").with_fix(fix));
    };
    let tls = view.survey.replication_tls;
    if accounts::requires_certificate(login, source) && tls.is_none_or(|tls| tls.certificate.is_none()) {
        let fix = format!(
            "{}, with the paths on the host of {site}",
            plugin!(
                view.survey.group.key,
                "prepare",
                "--replication-cert-file",
                "FILE",
                "--replication-key-file",
                "FILE"
            )
        );
        let why = format!(
            ", and account {} requires a client certificate there (REQUIRE X509)",
            login.user
        );
        return Need::manual(finding(&why).with_fix(fix));
    }
    let host = spec.host.trim_start_matches('[').trim_end_matches(']');
    let change = Sql::new(format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = {}, SOURCE_PORT = {}, SOURCE_USER = {}, SOURCE_PASSWORD = ",
        quoted(host),
        spec.port,
        quoted(&login.user)
    ));
    let change = change.password(Role::Replication).then(&format!(
        ", SOURCE_AUTO_POSITION = 1, {}, GET_SOURCE_PUBLIC_KEY = 1, {TIMING_OPTIONS}",
        tls_options(tls, source)
    ));
    view.automatic(
        finding(""),
        replication_steps(site, Action::Run(vec![change, Sql::new("START REPLICA")])),
    )
}

/// The TLS options of `CHANGE REPLICATION SOURCE TO` for this source.
fn tls_options(wanted: Option<&ChannelTls>, source: &Server) -> String {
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
