//! The checks of a server's replication channels.

use bloodraven_group::names::format_name_list;
use bloodraven_group::standby;
use bloodraven_types::SiteRole;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::sql::quoted;

use super::{Evidence, Server};

pub(crate) fn find_until_condition(channels: &[ChannelSettings]) -> Option<Evidence> {
    let condition = channels.iter().find_map(|channel| channel.until.as_deref())?;
    Some(Evidence::new(
        format!("its applier was started with an UNTIL condition ({condition}), so its replication is not managed"),
        "to clear the condition, run STOP REPLICA; START REPLICA on that site",
    ))
}

pub(crate) fn find_named(channels: &[ChannelSettings]) -> Option<Evidence> {
    let ChannelSettings { name, source, .. } = channels.iter().find(|channel| !channel.name.is_empty())?;
    let channel = quoted(name);
    Some(Evidence::new(
        format!("it replicates from {source} on the channel {name:?}, and a failover moves only the default channel"),
        format!("run STOP REPLICA FOR CHANNEL {channel}; RESET REPLICA ALL FOR CHANNEL {channel}"),
    ))
}

/// The statements that give a replica these channel options. The change deletes the relay log, which may hold the only
/// second copy of a transaction.
pub fn options_statement(options: &[String]) -> String {
    format!(
        "STOP REPLICA IO_THREAD; then, once the relay log is applied: STOP REPLICA; CHANGE REPLICATION SOURCE TO {}; START REPLICA",
        options.join(", ")
    )
}

pub(super) fn check_filters(server: &Server<'_>) -> Option<Evidence> {
    let filters = &server.settings.replication_filters;
    (!filters.is_empty()).then(|| {
        let filters = format_name_list(filters);
        Evidence::new(
            format!("the replication filter {filters} skips or rewrites changes without a gap in gtid_executed"),
            "remove it with CHANGE REPLICATION FILTER, or give the site the role ReadOnly",
        )
    })
}

fn default_channel<'a>(server: &Server<'a>) -> Option<&'a ChannelSettings> {
    server.settings.channels.iter().find(|channel| channel.name.is_empty())
}

pub(super) fn check_external_source(server: &Server<'_>) -> Option<Evidence> {
    let source = &default_channel(server)?.source;
    let is_site = |site: &SiteSpec| *source == format!("{}:{}", site.host, site.port);
    (server.is_primary() && !standby::is_standby(server.group) && !server.group.spec.sites.iter().any(is_site)).then(
        || {
            Evidence::new(
                format!("the site is the primary and also replicates from {source}, which a failover would stop"),
                "remove the channel with STOP REPLICA; RESET REPLICA ALL",
            )
        },
    )
}

pub(super) fn check_auto_position(server: &Server<'_>) -> Option<Evidence> {
    (!default_channel(server)?.auto_position).then(|| {
        Evidence::new(
            "it replicates by binary log position (SOURCE_AUTO_POSITION=0), which is not valid on another primary",
            format!("run {}", options_statement(&["SOURCE_AUTO_POSITION = 1".to_owned()])),
        )
    })
}

pub(super) fn check_credentials(server: &Server<'_>) -> Option<Evidence> {
    let cause = server.settings.unusable_credentials.as_ref()?;
    Some(Evidence::new(
        format!("{cause}, so the site cannot be pointed at a new primary"),
        "change the password",
    ))
}

/// A former primary has no channel whose options it could keep.
pub(super) fn check_options(server: &Server<'_>) -> Option<Evidence> {
    let own = &default_channel(server)
        .filter(|_| server.site.role == SiteRole::PrimaryCandidate)?
        .options;
    // Compression suits one link and not another, so only options that protect the replica are compared.
    let is_missing = |option: &&String| {
        let name = option.split(' ').next().unwrap_or_default();
        !name.starts_with("SOURCE_") && !own.iter().any(|own| own.starts_with(name))
    };
    server.all.iter().find_map(|(other, settings)| {
        server.group.site(other).filter(|site| site.role.must_answer())?;
        let options = &settings.channels.first()?.options;
        let missing: Vec<String> = options.iter().filter(is_missing).cloned().collect();
        (!missing.is_empty()).then(|| {
            Evidence::new(
                format!("site \"{other}\" replicates with channel options that this site lacks"),
                format!("to add them: {}", options_statement(&missing)),
            )
        })
    })
}
