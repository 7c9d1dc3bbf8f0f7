//! `seed`: gives the head of a standby its source's data, and has the other sites recloned from it.
//!
//! ```text
//! check ─► claim ─► close and mark the head ─► dump or clone ─► fence ─► mark the other sites ─► release ─► reclones
//! ```
//!
//! The claim does not expire, and a marked server counts as having no data. So an interrupted seed leaves no partial copy in
//! service, and the next one starts over.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_failover::fitness;
use bloodraven_failover::ownership::claimant::Claimant;
use bloodraven_failover::repair::reclone::active_reclone;
use bloodraven_failover::standby::{self, SEED_CLAIM_HOLDER};
use bloodraven_failover::view::recorded;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_prerequisites::{Severity, guard_statements};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::{ConvergenceState, ReclonePhase};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::latest::{Group, SourceState};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::sql::quoted;
use bloodraven_types::tls::TlsMode;
use bloodraven_types::{EventReason, SiteName, SiteSpec};
use secrecy::ExposeSecret as _;
use tokio::time::sleep;

use super::accounts::{Accounts, Existing};
use super::checks::{self, SiteVariables, Source};
use super::cutover::RESPONSE_TIMEOUT;
use super::dump::Dump;
use super::sql::{self, SYSTEM_SCHEMAS};
use super::wait_for;
use crate::api::{Server, WriteOutcome};
use crate::args::Kind;
use crate::args::standby::{Method, Seed};
use crate::exit::{self, report_error};
use crate::promote::print_progress;
use crate::servers::connections::target;
use crate::servers::passwords::{self, Credentials};
use crate::servers::route::{Forwarding, Route, check_addresses, open_route};
use crate::{claim, reclone};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the head may take to restart after a clone.
const RESTART_TIMEOUT: Duration = Duration::from_secs(1800);
/// `ER_RESTART_SERVER_FAILED`: the clone is complete, and the server leaves its restart to Kubernetes.
const RESTART_FAILED: u16 = 3707;
/// `ER_ACCESS_DENIED_ERROR`.
const ACCESS_DENIED: u16 = 1045;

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
            "the group has no head yet; see kubectl bloodraven status {name}"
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
        let problem = format!("the seed failed: {error:#}. The group stays as it is until you run this command again");
        return Ok(report_error(exit::OPERATION_FAILED, &problem));
    }
    for site in seeding.other_sites() {
        if let Err(error) = seeding.reclone(&site.name).await {
            let problem = format!(
                "the head has the data, but \"{}\" does not: {error:#}; see kubectl bloodraven status {name}",
                site.name
            );
            return Ok(report_error(exit::OPERATION_FAILED, &problem));
        }
    }
    let followed = wait_for(server, name, RESPONSE_TIMEOUT, |group| {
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
        let session = target(site, &route, access, self.login).connect().await;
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
            variables.push(SiteVariables::read(&mut site.session).await?);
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
                Some(Box::pin(Dump::begin(&source)).await?)
            }
            Method::Clone => check_clone(&mut session, &mut head.session).await.map(|()| None)?,
        };
        let claimed = claim::acquire(self.server, &group.key.name, Kind::Bootstrap, &self.claimant()).await?;
        let (claimed, _) = claimed?;
        if !standby::is_head(&claimed, &self.head.name) || claimed.added_spec != group.added_spec {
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
            let accounts = Accounts::read(&mut witness.session).await?.only_global();
            head = self.clone_source(&source, head).await?;
            close(&mut head.session).await?;
            for statement in guard_statements() {
                head.session
                    .query(&statement.text(|_| None).unwrap_or_default())
                    .await
                    .context("cannot install the guard")?;
            }
            (
                accounts.write(&mut head.session, Existing::Replace).await?,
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
            mark_as_empty(&mut site.session)
                .await
                .with_context(|| format!("cannot mark \"{name}\""))?;
        }
        let fence = "SET GLOBAL super_read_only = ON, GLOBAL offline_mode = OFF, GLOBAL event_scheduler = ON";
        let executed = sql::row(
            &mut head.session,
            &format!("{last}{fence}; SELECT @@GLOBAL.gtid_executed"),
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
            (is_reset && recorded::executed(fitness::status_of(group, &self.head.name)?)? == executed).then_some(())
        });
        seen.await?
            .context("the controllers do not see the head's new data; check that they can log in there")?;
        claim::release_if_held(self.server, &self.options.group, Kind::Bootstrap, &self.claimant()).await
    }

    /// Returns a session with the restarted head.
    async fn clone_source(&self, source: &Source, mut head: Site) -> anyhow::Result<Site> {
        let (spec, login) = (&source.spec, &source.options);
        let authority = spec.tls.ca_file.as_deref().filter(|_| spec.tls.mode.verifies());
        let clone = format!(
            "SET SESSION lock_wait_timeout = 60; SET GLOBAL clone_valid_donor_list = {}, GLOBAL clone_ssl_ca = {}; \
             CLONE INSTANCE FROM {}@{}:{} IDENTIFIED BY {} REQUIRE {}SSL",
            quoted(&spec.address()),
            quoted(authority.unwrap_or_default()),
            quoted(&login.user),
            quoted(&spec.host),
            spec.port,
            quoted(login.password.current().expose_secret()),
            if spec.tls.mode == TlsMode::Disabled { "NO " } else { "" }
        );
        match head.session.query(&clone).await {
            Err(AdministratorError::Refused { code, detail }) if code != RESTART_FAILED => {
                bail!("the clone failed with error {code}: {detail}")
            }
            Ok(_) | Err(_) => drop(head),
        }
        print_progress(self.start, &format!("waiting for \"{}\" to restart", self.head.name));
        let end = Instant::now() + RESTART_TIMEOUT;
        let state = format!(
            "SELECT IS_USED_LOCK('bloodraven.clone') IS NULL AND NOT @@GLOBAL.offline_mode AS is_over, GTID_SUBSET('{GIVEN_UP}:1', @@GLOBAL.gtid_executed) AS is_empty, (SELECT MAX(state) FROM performance_schema.clone_status) AS state"
        );
        loop {
            sleep(POLL_INTERVAL).await;
            let seen = async {
                let mut site = self.connect(self.head).await?;
                anyhow::Ok((sql::row(&mut site.session, &state).await?, site))
            };
            match seen.await {
                Ok((seen, site)) if seen.get("is_over") == "1" => {
                    ensure!(
                        seen.get("is_empty") == "0" && seen.get("state") == "Completed",
                        "the clone has not completed; see the head's error log"
                    );
                    return Ok(site);
                }
                Err(error)
                    if matches!(
                        error.downcast_ref(),
                        Some(AdministratorError::Refused {
                            code: ACCESS_DENIED,
                            ..
                        })
                    ) =>
                {
                    return Err(error
                        .context("the head now has the source's accounts, and this administrator is not among them"));
                }
                Ok(_) | Err(_) => ensure!(Instant::now() < end, "the head has not restarted after its clone"),
            }
        }
    }

    /// Requests the reclone of a site, unless the group begins it on its own, and waits until the site replicates.
    async fn reclone(&self, site: &SiteName) -> anyhow::Result<()> {
        print_progress(self.start, &format!("recloning \"{site}\""));
        let (name, before) = (&self.options.group, self.group.status.reclone.as_deref());
        let (mut requested, mut deadline) = (None, Instant::now() + RESPONSE_TIMEOUT);
        let rejections = [EventReason::RecloneRejected.as_str()];
        let rejected = self
            .server
            .newest_event(self.group, &rejections)
            .await
            .unwrap_or_default();
        loop {
            let group = self.server.group(name).await?;
            let status = fitness::status_of(&group, site).context("it has left the group")?;
            let own = group
                .status
                .reclone
                .as_deref()
                .filter(|reclone| reclone.site == *site && Some(*reclone) != before);
            if status.replicating
                && status.source_convergence_state == Some(ConvergenceState::Converged)
                && own.is_none_or(|own| own.phase == ReclonePhase::Succeeded)
                && recorded::executed(status).is_some_and(|executed| !executed.is_empty() || own.is_some())
            {
                return Ok(());
            }
            if let Some(failed) = own.filter(|own| own.phase == ReclonePhase::Failed) {
                bail!("{}", failed.message);
            }
            let is_idle = active_reclone(&group).is_none() && group.annotation(RECLONE_SITE).is_none();
            if is_idle && own.is_none() && requested.is_none_or(|at: Instant| at.elapsed() > RESPONSE_TIMEOUT / 12) {
                let newest = self.server.newest_event(&group, &rejections).await.unwrap_or_default();
                if let Some(event) = newest.filter(|event| {
                    requested.is_some() && Some(event) != rejected.as_ref() && !event.message.contains("confirm")
                }) {
                    bail!("{}", event.message);
                }
                let request = reclone::build_request(
                    name,
                    site.as_str(),
                    status.divergent_gtid.as_deref().map(reclone::gtid_prefix),
                )?;
                let is_due = status.source_convergence_state.is_some()
                    && reclone::is_needed(&group, &request).unwrap_or_default();
                if is_due
                    && self
                        .server
                        .annotate(&group, RECLONE_SITE, Some(&request.to_string()))
                        .await?
                        == WriteOutcome::Done
                {
                    requested = Some(Instant::now());
                }
            }
            if active_reclone(&group).is_some() {
                deadline = Instant::now() + RESPONSE_TIMEOUT;
            }
            ensure!(
                Instant::now() < deadline,
                "it is neither being recloned nor replicating"
            );
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Refuses what would make a clone fail only after the head has given up its data.
async fn check_clone(source: &mut Administrator, head: &mut Administrator) -> anyhow::Result<()> {
    const PLUGINS: &str = "SELECT plugin_name FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'";
    let advice = "use --method dump";
    let (theirs, ours) = (
        sql::row(source, "SELECT VERSION()").await?,
        sql::row(head, "SELECT VERSION()").await?,
    );
    let (theirs, ours) = (theirs.only(), ours.only());
    ensure!(
        standby::series(theirs) == standby::series(ours),
        "MySQL {ours} cannot clone {theirs}; {advice}"
    );
    let may_clone = sql::global_privileges(source)
        .await?
        .iter()
        .any(|name| name == "BACKUP_ADMIN");
    ensure!(
        may_clone,
        "the source's account lacks BACKUP_ADMIN; grant it, or {advice}"
    );
    let (needed, loaded) = (sql::values(source, PLUGINS).await?, sql::values(head, PLUGINS).await?);
    ensure!(
        needed.iter().any(|name| name == "clone"),
        "the source lacks the clone plugin; install it, or {advice}"
    );
    match needed.iter().find(|name| !loaded.contains(name)) {
        Some(name) => bail!("the head lacks the source's plugin {name}; load it, or {advice}"),
        None => Ok(()),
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
                      SET GLOBAL super_read_only = OFF; SET SESSION sql_log_bin = 0";
    head.query(statements).await?;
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
        "SET SESSION sql_log_bin = 1, gtid_next = '{GIVEN_UP}:1'; BEGIN; COMMIT; SET SESSION gtid_next = 'AUTOMATIC'; SET SESSION sql_log_bin = 0"
    );
    site.query(&mark).await?;
    Ok(())
}
