//! Gives a replica's channel the new password.
//!
//! The controllers would do that too, but only after the receiver's next login has been denied, and commits may wait meanwhile.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_group::claimant::Claimant;
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_mysql::MysqlOptions;
use bloodraven_ports::{Authority, DatabaseSession as _, Locked, ReplicationSource};
use bloodraven_types::tls::TlsMode;
use bloodraven_types::{ConfigDuration, Group, SiteSpec};

use super::secret::Logins;
use crate::clock;
use crate::cluster::api::ApiServer;
use crate::operations::claim;
use crate::servers::connections::target;
use crate::servers::route::Route;
use crate::servers::rows::text;
use crate::values::Kind;

/// If the command is killed, an emergency failover waits this long.
const CLAIM_TTL: ConfigDuration = ConfigDuration::seconds(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(3);

struct HeldClaim<'a> {
    server: &'a ApiServer,
    group: &'a str,
    claimant: Claimant,
}

impl Authority for HeldClaim<'_> {
    type Error = anyhow::Error;

    async fn confirm(&self) -> anyhow::Result<Group> {
        let group = self.server.group(self.group).await?;
        let is_held = matches!(holder(&group), Claim::Other { holder, .. } if holder == self.claimant.owner);
        ensure!(is_held, "the claim has expired");
        Ok(group)
    }
}

/// Reconnects the site's receiver with the new password. Returns false for a channel that does not run, which the controllers repair.
pub(super) async fn set_password(
    server: &ApiServer,
    group: &Group,
    site: &SiteSpec,
    route: &Route,
    logins: &Logins,
) -> anyhow::Result<bool> {
    let replication = &logins.replication;
    let mut target = target(site, route, &logins.controllers);
    let mut session = target.connect().await?;
    let channels = session.query("SHOW REPLICA STATUS").await?.concat();
    session.close().await;
    let Some(channel) = channels.iter().find(|row| text(row, "source_user") == replication.user) else {
        return Ok(false);
    };
    target.configure(|options: &mut MysqlOptions| {
        options.replication_user.clone_from(&replication.user);
        options.replication_password = replication.password.clone().into();
        // The default keeps the TLS settings of every channel that is encrypted.
        if text(channel, "source_ssl_allowed") == "No" {
            options.replication_tls.channel.mode = TlsMode::Disabled;
        }
    });
    let session = target.open(STATEMENT_TIMEOUT).await?;

    // Without the claim, the receiver could be restarted after a failover has stopped it to cut off the old primary.
    let held = HeldClaim {
        server,
        group: &group.key.name,
        claimant: Claimant {
            kind: Kind::Update.to_claim_kind(),
            owner: format!(
                "rotate-passwords-{}-{}",
                std::process::id(),
                clock::now().to_compact_string()
            ),
            site: None,
            ttl: Some(CLAIM_TTL),
        },
    };
    claim::acquire(server, held.group, Kind::Update, &held.claimant).await??;
    let change = async {
        let (mut replica, _) = Locked::acquire(session, &held).await?;
        let observed = replica.observe().await?;
        // MySQL keeps the relay log only while the applier runs.
        let Some(channel) = observed
            .channels
            .first()
            .filter(|one| one.io_running && one.sql_running)
        else {
            return anyhow::Ok(false);
        };
        let source = ReplicationSource {
            host: channel.source_host.clone(),
            port: channel.source_port,
        };
        replica.stop_receiver().await?;
        replica.repoint_receiver(&source).await?;
        replica.release().await?;
        Ok(true)
    };
    let changed = claim::while_renewing(server, held.group, &held.claimant, change).await;
    claim::release_if_held(server, held.group, Kind::Update, &held.claimant).await?;
    changed.with_context(|| format!("changing the channel of {}", site.name))
}
