//! The seed's sessions with a site. Its role and its channel change only under the role lock, while the seed holds the claim.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_group::view::ServerView;
use bloodraven_group::{fitness, standby};
use bloodraven_mysql::{Administrator, MysqlSession};
use bloodraven_mysql_admin::query;
use bloodraven_ports::{Authority, DatabaseSession as _, Locked};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::sql::{identifier, system_schemas};
use bloodraven_types::{Group, SiteSpec};

use super::Seeding;
use crate::servers::client::{KEEPALIVE_INTERVAL, Target};
use crate::servers::connections::target;
use crate::servers::route::{Forwarding, Route, open_route};

/// Stopping the applier may roll back a large transaction.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// In this form, the controllers do not report the session for unlogged writes.
const DISABLE_BINLOG: &str = "SET SESSION sql_log_bin = 0, SESSION lock_wait_timeout = 10";

/// An administrator's session with a site.
pub(super) struct Site {
    pub(super) session: Administrator,
    pub(super) has_data: bool,
    target: Target,
    /// Keeps a forwarded port open.
    _route: Route,
}

/// While this session lasts, only administrators can use the server, and its sidecar does not fence it.
pub(super) struct Closed(MysqlSession);

impl Authority for Seeding<'_> {
    type Error = anyhow::Error;

    async fn confirm(&self) -> anyhow::Result<Group> {
        let group = self.server.group(&self.options.group).await?;
        ensure!(standby::is_being_seeded(&group), "its claim was released");
        Ok(group)
    }
}

impl Seeding<'_> {
    pub(super) async fn connect(&self, site: &SiteSpec) -> anyhow::Result<Site> {
        let route = open_route(
            self.server,
            self.group,
            &self.options.access,
            site,
            Forwarding::IfUnreachable,
        )
        .await?;
        let target = target(site, &route, self.login);
        let mut session = (target.connect().await).with_context(|| format!("cannot log in to \"{}\"", site.name))?;
        let state = format!(
            "SELECT @@server_uuid AS uuid, @@GLOBAL.gtid_executed <> '' OR EXISTS (SELECT 1 FROM information_schema.tables \
             WHERE table_schema NOT IN {}) AS has_data",
            system_schemas()
        );
        let state = query::row(&mut session, &state).await?;
        let expected = fitness::status_of(self.group, &site.name).and_then(|status| status.server_uuid);
        ensure!(
            expected.is_some_and(|uuid| uuid.to_string() == state.text("uuid")),
            "the server at the address of \"{}\" is not the one in the group's status",
            site.name
        );
        Ok(Site {
            session,
            has_data: state.text("has_data") == "1",
            target,
            _route: route,
        })
    }

    async fn lock(&self, session: MysqlSession) -> anyhow::Result<Locked<MysqlSession>> {
        Ok(Locked::acquire(session, self).await?.0)
    }

    /// Lets the site's session write, without a binary log. Changes no data.
    pub(super) async fn close(&self, site: &mut Site) -> anyhow::Result<Closed> {
        let mut server = self.lock(site.target.open(STATEMENT_TIMEOUT).await?).await?;
        // The commits of a former primary would wait for acknowledgements.
        server.set_semi_sync_source(false).await?;
        server.close_to_applications().await.context(
            "cannot close the server; to stop another seed, kill the session that IS_USED_LOCK('bloodraven.clone') returns there",
        )?;
        site.disable_binary_log().await?;
        Ok(Closed(server.release().await?))
    }

    /// Removes the channel. With `discards`, also marks the data as given up, so that the controllers do not take it for a copy.
    pub(super) async fn detach(&self, closed: Closed, discards: bool) -> anyhow::Result<Closed> {
        let mut server = self.lock(closed.0).await?;
        if discards {
            server.prepare_for_clone().await?;
        }
        let unapplied = ServerView::try_from(server.observe().await?)?.unapplied();
        server.reset_replica_discarding(&unapplied).await?;
        Ok(Closed(server.release().await?))
    }

    /// Undoes [`Self::close`], right after `last`. The controllers start the replication.
    pub(super) async fn reopen(
        &self,
        closed: Closed,
        last: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let mut server = self.lock(closed.0).await?;
        last.await?;
        server.set_super_read_only().await?;
        server.disable_offline_mode().await?;
        Ok(server.start_event_scheduler().await?)
    }

    /// Marks another site's data as given up, so that it is recloned. Its GTIDs may match the source's although its data does not.
    pub(super) async fn discard(&self, site: &mut Site) -> anyhow::Result<()> {
        let mut server = self.lock(site.target.open(STATEMENT_TIMEOUT).await?).await?;
        server.set_semi_sync_source(false).await?;
        server
            .commit_empty_transactions(&format!("{GIVEN_UP}:1").parse()?)
            .await?;
        server.release().await?;
        // A clone cannot drop a read-only schema.
        let read_only =
            "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%'";
        let schemas = query::values(&mut site.session, read_only).await?;
        if schemas.is_empty() {
            return Ok(());
        }
        let closed = self.close(site).await?;
        let alter = Vec::from_iter(
            schemas
                .iter()
                .map(|schema| format!("ALTER SCHEMA {} READ ONLY = 0", identifier(schema))),
        );
        self.reopen(closed, async {
            Ok(site.session.query(&alter.join("; ")).await.map(drop)?)
        })
        .await
    }
}

impl Site {
    pub(super) async fn disable_binary_log(&mut self) -> anyhow::Result<()> {
        Ok(self.session.query(DISABLE_BINLOG).await.map(drop)?)
    }
}

impl Closed {
    /// Keeps the session from becoming idle during `work`. If it is lost, the sidecar's fence makes `work` fail.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(KEEPALIVE_INTERVAL, &mut work).await {
                return result;
            }
            drop(self.0.read_gtid_executed().await);
        }
    }
}
