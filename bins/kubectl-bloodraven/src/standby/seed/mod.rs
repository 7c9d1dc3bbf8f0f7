//! `seed`: gives the head of a standby its source's data, and has the other sites recloned from it.
//!
//! ```text
//! check ─► claim ─► close and mark the head ─► dump or clone ─► fence ─► mark the other sites ─► release ─► reclones
//! ```
//!
//! The claim does not expire, and a marked server counts as having no data. So an interrupted seed leaves no partial copy in
//! service, and the next one starts over.

mod clone;
mod replicas;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_failover::fitness;
use bloodraven_failover::ownership::claimant::Claimant;
use bloodraven_failover::repair::reclone::{active_reclone, has_discarded_data};
use bloodraven_failover::standby::{self, SEED_CLAIM_HOLDER};
use bloodraven_failover::view::recorded;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;
use bloodraven_prerequisites::{Severity, guard_statements};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::source::SourceState;
use bloodraven_types::{Group, SiteName, SiteSpec, plugin};

use super::accounts::Accounts;
use super::checks::{self, SiteVariables, Source};
use super::cutover::RESPONSE_TIMEOUT;
use super::dump::Dump;
use super::sql::{self, SYSTEM_SCHEMAS};
use super::{Accepted, wait_for};
use crate::api::Server;
use crate::args::Kind;
use crate::args::standby::{Method, Seed};
use crate::claim;
use crate::exit::{self, report_error};
use crate::promote::print_progress;
use crate::servers::connections::target;
use crate::servers::passwords::{self, Credentials};
use crate::servers::route::{Forwarding, Route, check_addresses, open_route};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Undoes [`close`].
const FENCE: &str = "SET GLOBAL super_read_only = ON, GLOBAL offline_mode = OFF, GLOBAL event_scheduler = ON";
/// In this form, the controllers do not report the session for unlogged writes.
const DISABLE_BINLOG: &str = "SET SESSION sql_log_bin = 0, SESSION lock_wait_timeout = 10";

struct Seeding<'a> {
    server: &'a Server,
    options: &'a Seed,
    group: &'a Group,
    head: &'a SiteSpec,
    login: &'a Credentials,
    start: Instant,
}

/// A session with a site.
struct Site {
    session: Administrator,
    has_data: bool,
    /// Keeps a forwarded port open.
    _route: Route,
}

/// Runs the command.
pub(crate) async fn run(server: &Server, options: &Seed) -> anyhow::Result<u8> {
    let (name, refuse) = (&options.group, |problem: String| {
        Ok(report_error(
            exit::NOT_STARTED,
            &format!("nothing was changed: {problem}"),
        ))
    });
    if standby::source_spec(&server.group(name).await?).is_none() {
        return refuse(format!("{name} is not a standby with a spec.source"));
    }
    let is_settled = |group: &Group| {
        standby::status(group)
            .is_some_and(|status| status.state != SourceState::Connecting && status.writes_stopped.is_some())
    };
    let group = wait_for(server, name, RESPONSE_TIMEOUT, |group| {
        is_settled(group).then(|| group.clone())
    })
    .await?;
    let Some(group) = group else {
        return refuse(format!(
            "the group has no head yet; see {}",
            plugin!(server.key(name), "status")
        ));
    };
    check_addresses(&group, &options.access)?;
    let login = passwords::administrator_credentials(server, &group, &options.access).await?;
    let login = login.context("pass --user or --secret")?;
    let seeding = Seeding {
        server,
        options,
        group: &group,
        head: standby::head(&group)
            .and_then(|head| group.site(head))
            .context("the group has no head")?,
        login: login.credentials_for(&group, &options.access)?,
        start: Instant::now(),
    };
    let prepared = match Box::pin(seeding.prepare()).await {
        Ok(prepared) => prepared,
        Err(problem) => return refuse(format!("{problem:#}")),
    };
    if let Err(error) = Box::pin(seeding.replace_data(prepared)).await {
        let problem = format!("the seed failed: {error:#}. The head has no data until this command succeeds");
        return Ok(report_error(exit::OPERATION_FAILED, &problem));
    }
    for site in seeding.other_sites() {
        if let Err(error) = seeding.reclone(&site.name).await {
            let problem = format!(
                "the head has the data, but \"{}\" does not: {error:#}; see {}",
                site.name,
                plugin!(group.key, "status")
            );
            return Ok(report_error(exit::OPERATION_FAILED, &problem));
        }
    }
    // The kubelet may need over a minute to give the head a CA that was just pinned.
    let followed = wait_for(server, name, RESPONSE_TIMEOUT * 2, |group| {
        (standby::status(group)?.state == SourceState::Following).then_some(())
    });
    let (is_followed, now) = (followed.await?.is_some(), server.group(name).await?);
    if let Some(status) = standby::status(&now).filter(|_| !is_followed) {
        return Ok(report_error(
            exit::OPERATION_FAILED,
            &format!(
                "the group is seeded, but does not follow its source: {}",
                status.message
            ),
        ));
    }
    println!(
        "{} is seeded, and follows {}",
        group.key,
        super::describe_source(&now).unwrap_or_default()
    );
    Ok(exit::SUCCESS)
}

/// Everything that can be done before the head is changed.
struct Prepared {
    source: Source,
    /// `None` for a clone.
    dump: Option<Dump>,
    head: Site,
    others: BTreeMap<SiteName, Site>,
}

impl Seeding<'_> {
    fn other_sites(&self) -> impl Iterator<Item = &SiteSpec> {
        let sites = self.group.spec.sites.iter();
        sites.filter(|site| site.name != self.head.name && !fitness::is_paused(self.group, &site.name))
    }

    async fn connect(&self, site: &SiteSpec) -> anyhow::Result<Site> {
        let access = &self.options.access;
        let route = open_route(self.server, self.group, access, site, Forwarding::IfUnreachable).await?;
        let session = target(site, &route, self.login).connect().await;
        let mut session = session.with_context(|| format!("cannot log in to \"{}\"", site.name))?;
        let state = format!(
            "SELECT @@server_uuid AS uuid, @@GLOBAL.gtid_executed <> '' OR EXISTS (SELECT 1 FROM information_schema.tables \
             WHERE table_schema NOT IN {SYSTEM_SCHEMAS}) AS has_data"
        );
        let state = sql::row(&mut session, &state).await?;
        let expected = fitness::status_of(self.group, &site.name).and_then(|status| status.server_uuid);
        ensure!(
            expected.is_some_and(|uuid| uuid.to_string() == state.get("uuid")),
            "the server at the address of \"{}\" is not the one in the group's status",
            site.name
        );
        Ok(Site {
            session,
            has_data: state.get("has_data") == "1",
            _route: route,
        })
    }

    async fn prepare(&self) -> anyhow::Result<Prepared> {
        let (group, options) = (self.group, self.options);
        let is_repeated = standby::is_being_seeded(group);
        if let Some(status) = standby::status(group) {
            let obstacles = [
                SourceState::Unsuitable,
                SourceState::NewerSeries,
                SourceState::LoginRejected,
                SourceState::Unreachable,
                SourceState::NoHead,
            ];
            ensure!(!obstacles.contains(&status.state), "{}", status.message);
        }
        ensure!(
            active_reclone(group).is_none(),
            "a site is being recloned; retry afterwards"
        );
        let (mut head, mut others) = (self.connect(self.head).await?, BTreeMap::new());
        for site in self.other_sites() {
            others.insert(site.name.clone(), self.connect(site).await?);
        }
        let has_data = head.has_data && !is_repeated || others.values().any(|site| site.has_data);
        ensure!(
            options.discard || !has_data,
            "the group has data; to replace it, pass --discard"
        );
        let mut variables = Vec::new();
        for site in others.values_mut().chain([&mut head]) {
            variables.extend(SiteVariables::read(&mut site.session).await?);
        }
        let source = Source::new(self.server, group, options.source_address.as_deref()).await?;
        let mut session = source.connect().await?;
        for finding in checks::check(&mut session, &variables).await? {
            let text = format!("{}; {}", finding.detail, finding.fix.unwrap_or_default());
            ensure!(finding.severity != Severity::Error, "{text}");
            if options.method == Method::Dump || !text.contains("a dump") {
                eprintln!("warning: {text}");
            }
        }
        let dump = match options.method {
            Method::Dump => {
                let can_read = sql::global_privileges(&mut session)
                    .await?
                    .iter()
                    .any(|name| name == "SELECT");
                ensure!(can_read, "a dump needs SELECT on all schemas of the source");
                for (user, problem) in checks::find_unusable_accounts(&mut session, &variables).await? {
                    self.accepted().require(&user, problem)?;
                }
                Some(Box::pin(Dump::begin(&source, self.accepted())).await?)
            }
            Method::Clone => clone::check(&mut session, &mut head.session).await.map(|()| None)?,
        };
        let claimed = claim::acquire(self.server, &group.key.name, Kind::Bootstrap, &self.claimant()).await?;
        let (claimed, _) = claimed?;
        if !standby::is_head(&claimed, &self.head.name) || claimed.spec.source != group.spec.source {
            if !is_repeated {
                claim::release_if_held(self.server, &group.key.name, Kind::Bootstrap, &self.claimant()).await?;
            }
            bail!("the group has changed meanwhile");
        }
        Ok(Prepared {
            source,
            dump,
            head,
            others,
        })
    }

    fn accepted(&self) -> Accepted {
        Accepted(self.options.accept_difference.clone())
    }

    fn claimant(&self) -> Claimant {
        Claimant {
            kind: ClaimKind::Bootstrap,
            owner: SEED_CLAIM_HOLDER.to_owned(),
            site: Some(self.head.name.clone()),
            ttl: None,
        }
    }

    async fn replace_data(
        &self,
        Prepared {
            source,
            dump,
            mut head,
            mut others,
        }: Prepared,
    ) -> anyhow::Result<()> {
        print_progress(
            self.start,
            &format!("copying {} into \"{}\"", source.spec.address(), self.head.name),
        );
        // A session keeps the limit that it began with, and escapes can double the size of a row.
        let limit = "SET @limit = @@GLOBAL.max_allowed_packet; SET GLOBAL max_allowed_packet = 1073741824";
        head.session.query(limit).await?;
        let roomy = self.connect(self.head).await;
        head.session.query("SET GLOBAL max_allowed_packet = @limit").await?;
        head = roomy?;
        close(&mut head.session).await?;
        mark_as_empty(&mut head.session).await?;
        let (warnings, last) = if let Some(mut dump) = dump {
            let warnings = dump.load(&mut head.session, self.start).await?;
            let version = sql::row(&mut head.session, "SELECT VERSION()").await?;
            let reset = if standby::series(version.only()) < Some((8, 2)) {
                "RESET MASTER"
            } else {
                "RESET BINARY LOGS AND GTIDS"
            };
            (
                warnings,
                format!("{reset}; SET GLOBAL gtid_purged = '{}'; ", dump.executed),
            )
        } else {
            // Another site still has the group's accounts if this is repeated.
            let witness = others.values_mut().next().unwrap_or(&mut head);
            let accounts = Accounts::read(&mut witness.session).await?;
            head = self.clone_source(&source, head).await?;
            close(&mut head.session).await?;
            for statement in guard_statements() {
                head.session
                    .query(&statement.text(|_| None).unwrap_or_default())
                    .await
                    .context("cannot install the guard")?;
            }
            (
                accounts.restore_own(&mut head.session, &self.accepted()).await?,
                String::new(),
            )
        };
        for warning in warnings {
            eprintln!("warning: {warning}");
        }
        ensure!(
            standby::is_being_seeded(&self.server.group(&self.options.group).await?),
            "its claim was released"
        );
        // Their GTIDs may match the source's although their data does not.
        for (name, site) in others.iter_mut().filter(|(_, site)| site.has_data) {
            let marked = async {
                mark_as_empty(&mut site.session).await?;
                allow_reclone(&mut site.session).await
            };
            marked.await.with_context(|| format!("cannot mark \"{name}\""))?;
        }
        let executed = sql::row(
            &mut head.session,
            &format!("{last}{FENCE}; SELECT @@GLOBAL.gtid_executed"),
        )
        .await?;
        let executed: GtidSet = executed.only().parse()?;
        head.session.close().await;
        let seen = wait_for(self.server, &self.options.group, RESPONSE_TIMEOUT, |group| {
            // The controllers forget their findings about the earlier data only while they see the claim.
            let status = standby::status(group)?;
            let is_reset = status.state == SourceState::NeedsSeed
                && status.discarded_gtid.is_none()
                && status.harmless_gtid.is_none();
            // Until the status shows its mark, a site appears to be a healthy replica.
            let recorded = |site: &SiteName| recorded::executed(fitness::status_of(group, site)?);
            let mut marked = others.iter().filter(|(_, site)| site.has_data);
            let are_marked = marked.all(|(name, _)| recorded(name).is_some_and(|set| has_discarded_data(&set)));
            (is_reset && are_marked && recorded(&self.head.name)? == executed).then_some(())
        });
        seen.await?
            .context("the controllers do not see the new data; check that they can log in to every site")?;
        claim::release_if_held(self.server, &self.options.group, Kind::Bootstrap, &self.claimant()).await
    }
}

/// Lets only this session write, as a reclone does. The lock keeps the sidecar from fencing the server while the session lasts.
async fn close(head: &mut Administrator) -> anyhow::Result<()> {
    let lock = sql::row(head, "SELECT GET_LOCK('bloodraven.clone', 5)").await?;
    ensure!(
        lock.only() == "1",
        "another seed is running; to stop it, kill the session that IS_USED_LOCK('bloodraven.clone') returns on the head"
    );
    let statements = "STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = ON, GLOBAL offline_mode = ON, GLOBAL event_scheduler = OFF; \
                      SET GLOBAL super_read_only = OFF";
    head.query(&format!("{statements}; {DISABLE_BINLOG}")).await?;
    Ok(())
}

/// A clone cannot drop a read-only schema.
async fn allow_reclone(site: &mut Administrator) -> anyhow::Result<()> {
    let query = "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%'";
    let schemas = sql::values(site, query).await?;
    if !schemas.is_empty() {
        close(site).await?;
        for schema in schemas {
            site.query(&format!("ALTER SCHEMA {} READ ONLY = 0", sql::identifier(&schema)))
                .await?;
        }
        site.query(&format!("{FENCE}; DO RELEASE_LOCK('bloodraven.clone')"))
            .await?;
    }
    Ok(())
}

/// Commits the GTID that no other server has, so that the controllers do not take the site for one with data.
async fn mark_as_empty(site: &mut Administrator) -> anyhow::Result<()> {
    // The commit of a former primary would wait for acknowledgements. A server has at most one of the two plugins.
    for side in ["source", "master"] {
        drop(
            site.query(&format!("SET GLOBAL rpl_semi_sync_{side}_enabled = OFF"))
                .await,
        );
    }
    let mark = format!(
        "SET SESSION sql_log_bin = 1, SESSION lock_wait_timeout = 10; SET SESSION gtid_next = '{GIVEN_UP}:1'; BEGIN; COMMIT; \
         SET SESSION gtid_next = 'AUTOMATIC'; {DISABLE_BINLOG}"
    );
    site.query(&mark).await?;
    Ok(())
}
