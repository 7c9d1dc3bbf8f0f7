//! `seed`: gives the head of a standby its source's data, and has the other sites recloned from it.
//!
//! ```text
//! check ─► claim ─► close the head ─► try the definitions ═► mark it ─► dump or clone ─► mark the other sites ─► fence ─► release ─► reclones
//! ```
//!
//! The claim does not expire, and a marked server counts as having no data. So an interrupted seed leaves no partial copy in
//! service, and the next one starts over.

mod clone;
mod replicas;
mod site;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_group::claimant::Claimant;
use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::standby::{self, SEED_CLAIM_HOLDER};
use bloodraven_group::view::recorded;
use bloodraven_group::view::work::active_reclone;
use bloodraven_group::{fitness, primary};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql_admin::query;
use bloodraven_prerequisites::{Severity, guard_statements};
use bloodraven_reconcile::standby::series;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::source::SourceState;
use bloodraven_types::{Group, SiteName, SiteSpec, plugin};
use clap::{Args, ValueEnum};
use futures::future::{join_all, try_join_all};

use self::site::{Closed, Site};
use crate::cluster::api::ApiServer;
use crate::cluster::wait::{RESPONSE_TIMEOUT, wait_for};
use crate::operations::claim;
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::output::render::summaries::describe_source;
use crate::servers::accounts::Accounts;
use crate::servers::args::Access;
use crate::servers::differences::{self, Accepted};
use crate::servers::dump::{Dump, LOADING_SESSIONS};
use crate::servers::passwords::{self, Credentials};
use crate::servers::route::check_addresses;
use crate::servers::source::obstacles::{Obstacle, Survey};
use crate::servers::source::{ServerFacts, Source, values};
use crate::values::{Kind, parse_group};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `seed`.
#[derive(Debug, Args)]
#[command(mut_group("login", |login| login.required(true)))]
pub(crate) struct Seed {
    /// Name of the standby group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// How to copy the data.
    #[arg(long, value_enum, default_value = "dump")]
    pub(crate) method: Method,
    /// Replace the data that the group has.
    #[arg(long)]
    pub(crate) discard: bool,
    /// Go on although this variable, object (SCHEMA.NAME) or user differs from the source's. A refusal lists the names. Repeat for more.
    #[arg(long, value_name = "NAME")]
    pub(crate) accept_difference: Vec<String>,
    /// Connect to the source at this address, if this machine does not reach it at the one in the spec.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) source_address: Option<String>,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// How a standby gets its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Method {
    /// Copy the rows through this process. Needs only read privileges, and works across release series.
    Dump,
    /// Let the head clone the source. Needs BACKUP_ADMIN, the clone plugin and the same release series.
    Clone,
}

struct Seeding<'a> {
    server: &'a ApiServer,
    options: &'a Seed,
    group: &'a Group,
    head: &'a SiteSpec,
    login: &'a Credentials,
    start: Instant,
}

/// Runs the command.
pub(crate) async fn run(server: &ApiServer, options: &Seed) -> anyhow::Result<u8> {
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
        head: primary::head(&group)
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
        describe_source(&now).unwrap_or_default()
    );
    Ok(exit::SUCCESS)
}

/// Everything that can be done before the head's data is changed.
struct Prepared {
    source: Source,
    /// `None` for a clone.
    dump: Option<Dump>,
    head: Site,
    /// Further sessions with the head, for a dump's rows.
    loaders: Vec<Site>,
    closed: Closed,
    others: BTreeMap<SiteName, Site>,
}

impl Seeding<'_> {
    fn other_sites(&self) -> impl Iterator<Item = &SiteSpec> {
        let sites = self.group.spec.sites.iter();
        sites.filter(|site| site.name != self.head.name && !fitness::is_paused(self.group, &site.name))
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
        let mut sites = Vec::new();
        for site in [&mut head].into_iter().chain(others.values_mut()) {
            sites.push(ServerFacts::read(&mut site.session).await?);
        }
        let source = Source::new(self.server, group, options.source_address.as_deref()).await?;
        let mut session = source.connect().await?;
        let survey = Survey::read(&mut session).await?;
        self.require_no_obstacle(survey.find_obstacles(&sites))?;
        let dump = match options.method {
            Method::Dump => {
                let accounts = survey.accounts.unwrap_or_default();
                Some(Box::pin(Dump::begin(&source, &accounts, &mut head.session, self.accepted())).await?)
            }
            Method::Clone => clone::check(&mut session, &mut head.session).await.map(|()| None)?,
        };
        let claimed = claim::acquire(self.server, &group.key.name, Kind::Bootstrap, &self.claimant()).await?;
        let (claimed, _) = claimed?;
        let mut loaders = Vec::new();
        let closed = async {
            let is_same = primary::is_head(&claimed, &self.head.name) && claimed.spec.source == group.spec.source;
            ensure!(is_same, "the group has changed meanwhile");
            self.close_and_try(&mut head, &mut loaders, dump.as_ref()).await
        };
        let closed = Box::pin(closed).await;
        if closed.is_err() && !is_repeated {
            claim::release_if_held(self.server, &group.key.name, Kind::Bootstrap, &self.claimant()).await?;
        }
        Ok(Prepared {
            source,
            dump,
            head,
            loaders,
            closed: closed?,
            others,
        })
    }

    /// Fails with every error that is not accepted, and with the values that remove them.
    fn require_no_obstacle(&self, mut obstacles: Vec<Obstacle>) -> anyhow::Result<()> {
        obstacles.retain(|obstacle| self.options.method == Method::Dump || !obstacle.is_for_dump);
        let accepted = self.accepted();
        let is_refused = |obstacle: &&Obstacle| {
            obstacle.finding.severity == Severity::Error
                && !obstacle.name.as_ref().is_some_and(|name| accepted.has(name))
        };
        let describe = |Obstacle { finding, .. }: &Obstacle| {
            format!("{}; {}", finding.detail, finding.fix.as_deref().unwrap_or_default())
        };
        let (refused, others): (Vec<_>, Vec<_>) = obstacles.iter().partition(is_refused);
        for obstacle in others {
            eprintln!("warning: {}", describe(obstacle));
        }
        if refused.is_empty() {
            return Ok(());
        }
        let mut lines = Vec::from_iter(refused.iter().copied().map(describe));
        let flags = differences::flags(refused.iter().filter_map(|obstacle| obstacle.name.as_deref()));
        lines.extend((!flags.is_empty()).then(|| format!("To go on despite the differences, pass {flags}")));
        let unaccepted = obstacles
            .iter()
            .filter(|obstacle| !obstacle.name.as_ref().is_some_and(|name| accepted.has(name)));
        let values = values::render(unaccepted.filter_map(|obstacle| obstacle.remedy.as_ref()));
        let rollout = plugin!(self.group.key, "rollout");
        lines.extend((!values.is_empty()).then(|| {
            format!(
                "Add these values, upgrade the release, and run {rollout}\n{}",
                values.trim_end()
            )
        }));
        bail!(lines.join("\n"))
    }

    /// Closes the head, and opens it again if it refuses a definition.
    async fn close_and_try(
        &self,
        head: &mut Site,
        loaders: &mut Vec<Site>,
        dump: Option<&Dump>,
    ) -> anyhow::Result<Closed> {
        // A session keeps the limit that it began with, and escapes can double the size of a row.
        let limit = "SET @limit = @@GLOBAL.max_allowed_packet; SET GLOBAL max_allowed_packet = 1073741824";
        head.session.query(limit).await?;
        // The dump may replace the administrator's account, so all sessions begin now.
        let roomy = try_join_all((0..=dump.map_or(0, |_| LOADING_SESSIONS)).map(|_| self.connect(self.head))).await;
        head.session.query("SET GLOBAL max_allowed_packet = @limit").await?;
        *loaders = roomy?;
        *head = loaders.pop().context("the head has no session")?;
        for loader in loaders {
            loader.disable_binary_log().await?;
        }
        let mut closed = self.close(head).await?;
        let Some(dump) = dump else { return Ok(closed) };
        print_progress(self.start, &format!("trying the definitions on \"{}\"", self.head.name));
        match closed.during(dump.try_definitions(&mut head.session, self.start)).await {
            Ok(()) => Ok(closed),
            Err(error) => self.reopen(closed, async { Ok(()) }).await.and(Err(error)),
        }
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

    async fn replace_data(&self, prepared: Prepared) -> anyhow::Result<()> {
        let Prepared {
            source,
            dump,
            mut head,
            mut loaders,
            closed,
            mut others,
        } = prepared;
        print_progress(
            self.start,
            &format!("copying {} into \"{}\"", source.spec.address(), self.head.name),
        );
        let mut closed = self.detach(closed, true).await?;
        // The controllers forget their findings about the earlier data only while they see the claim and the mark.
        let is_forgotten = self.wait_until_seen(|group| {
            let status = standby::status(group)?;
            [&status.discarded_gtid, &status.harmless_gtid, &status.skipped_gtid]
                .iter()
                .all(|set| set.is_none())
                .then_some(())
        });
        closed.during(is_forgotten).await?;
        let last = if let Some(mut dump) = dump {
            let sessions = loaders.iter_mut().map(|loader| &mut loader.session);
            closed
                .during(Box::pin(dump.load(&mut head.session, sessions, self.start)))
                .await?;
            join_all(loaders.into_iter().map(|loader| loader.session.close())).await;
            let version: String = query::value(&mut head.session, "VERSION()").await?;
            let is_old = series(&version) < Some((8, 2));
            let reset = if is_old {
                "RESET MASTER"
            } else {
                "RESET BINARY LOGS AND GTIDS"
            };
            format!("{reset}; SET GLOBAL gtid_purged = '{}'; ", dump.executed)
        } else {
            // Another site still has the group's accounts if this is repeated.
            let witness = others.values_mut().next().unwrap_or(&mut head);
            let accounts = Accounts::read(&mut witness.session).await?;
            head = closed.during(Box::pin(self.clone_source(&source, head))).await?;
            closed = self.detach(self.close(&mut head).await?, false).await?;
            for statement in guard_statements() {
                let text = statement.text(|_| None).unwrap_or_default();
                head.session.query(&text).await.context("cannot install the guard")?;
            }
            self.accepted()
                .require(accounts.restore_own(&mut head.session).await?)?;
            String::new()
        };
        let marked = others.iter().filter(|(_, site)| site.has_data);
        let marked = Vec::from_iter(marked.map(|(name, _)| name.clone()));
        // Their first sessions have been idle for the whole copy.
        for site in self.other_sites().filter(|site| marked.contains(&site.name)) {
            let discarded = async { self.discard(&mut self.connect(site).await?).await };
            discarded
                .await
                .with_context(|| format!("cannot mark \"{}\"", site.name))?;
        }
        let mut executed = GtidSet::new();
        let complete = async {
            let row = query::row(&mut head.session, &format!("{last}SELECT @@GLOBAL.gtid_executed")).await?;
            executed = row.only().parse()?;
            Ok(())
        };
        self.reopen(closed, complete).await?;
        head.session.close().await;
        // Until the status shows its mark, a site appears to be a healthy replica.
        self.wait_until_seen(|group| {
            let recorded = |site: &SiteName| recorded::executed(fitness::status_of(group, site)?);
            let are_marked = (marked.iter()).all(|name| recorded(name).is_some_and(|set| has_discarded_data(&set)));
            (standby::status(group)?.state == SourceState::NeedsSeed
                && are_marked
                && recorded(&self.head.name)? == executed)
                .then_some(())
        })
        .await?;
        claim::release_if_held(self.server, &self.options.group, Kind::Bootstrap, &self.claimant()).await
    }

    async fn wait_until_seen(&self, find: impl FnMut(&Group) -> Option<()>) -> anyhow::Result<()> {
        let seen = wait_for(self.server, &self.options.group, RESPONSE_TIMEOUT, find).await?;
        seen.context("the controllers do not see the change; check that they can log in to every site")
    }
}
