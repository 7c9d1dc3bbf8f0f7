//! The rules for a server's settings. The status, admission and emergency failovers turn a violation into a problem of
//! the site. `doctor` reports it, and `prepare` applies its remedy.

pub mod channels;
mod server;
mod table;

use std::collections::BTreeMap;
use std::fmt;

use bloodraven_types::fitness::SiteJob::{self, Acknowledger, Donor, Replica, Source, Target};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteRole, plugin};
pub use server::has_writing_init_connect;

/// The settings of the sites that responded.
pub type Settings = BTreeMap<SiteName, ServerSettings>;

/// A rule that a server violates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The setting, and how to correct it manually.
    pub evidence: Evidence,
    /// How `prepare` corrects the setting.
    pub remedy: Remedy,
    /// Whether the rule is only a recommendation, which no failover depends on.
    pub is_advisory: bool,
    /// The problem for the status. Absent for tuning, and if the rule does not concern the site's role.
    pub problem: Option<SiteProblem>,
}

/// The text of a violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The setting and its effect.
    pub detail: String,
    /// The manual fix.
    pub fix: String,
}

/// How `prepare` corrects a violation. Variables come with their name and the required value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// None. The setting may be deliberate, and replication may stop without it.
    Manual,
    /// None. An administrator adds this line to the configuration file and restarts the server.
    OptionFile(&'static str),
    /// `SET PERSIST`.
    Persist(&'static str, &'static str),
    /// `SET PERSIST_ONLY`, which takes effect at the next start.
    NextStart(&'static str, &'static str),
    /// Make the applier preserve the commit order.
    PreserveCommitOrder,
    /// Start the event scheduler.
    StartScheduler,
    /// Assign another `server_id`.
    NewServerId,
    /// Install one side of semi-synchronous replication, given by its name and its name before MySQL 8.0.26.
    InstallSemiSync(&'static str, &'static str),
    /// Switch the channel to GTID auto-positioning.
    AutoPosition,
}

struct Rule {
    /// The code of the problem, and the jobs that it rules out. `None` for tuning, which the status omits.
    problem: Option<(ProblemCode, Impact)>,
    check: Check,
    remedy: Remedy,
}

enum Check {
    /// A variable, the test for a harmful value, a safe value, and the effect of a harmful one.
    Variable(&'static str, fn(&str) -> bool, &'static str, &'static str),
    With(fn(&Server<'_>) -> Option<Evidence>),
}

#[derive(Clone, Copy)]
enum Impact {
    /// The server does not apply all changes.
    IncompleteReplica,
    /// The server does not pass on all changes.
    UnreliableSource,
    /// The server cannot do these jobs.
    Prevents(&'static [SiteJob]),
    /// The same, but only a `PrimaryCandidate` is concerned.
    PreventsCandidate(&'static [SiteJob]),
}

/// The server under assessment, and the rest of its group.
struct Server<'a> {
    group: &'a Group,
    site: &'a SiteSpec,
    settings: &'a ServerSettings,
    all: &'a Settings,
    primary: Option<&'a SiteName>,
}

/// Checks a site against every rule. `primary` is the current, most recent or intended primary.
pub fn find_violations(group: &Group, site: &SiteSpec, all: &Settings, primary: Option<&SiteName>) -> Vec<Violation> {
    let Some(settings) = all.get(&site.name) else {
        return Vec::new();
    };
    let server = Server {
        group,
        site,
        settings,
        all,
        primary,
    };
    table::RULES.iter().filter_map(|rule| rule.apply(&server)).collect()
}

impl Rule {
    fn apply(&self, server: &Server<'_>) -> Option<Violation> {
        let evidence = match self.check {
            Check::With(check) => check(server)?,
            Check::Variable(name, is_harmful, safe, effect) => {
                let value = server.variable(name).filter(|value| is_harmful(value))?;
                Evidence::new(format!("with {name}={value}, {effect}"), format!("set {name}={safe}"))
            }
        };
        let problem = |(code, impact)| {
            Some(SiteProblem::new(
                code,
                server.prevented_jobs(impact)?,
                evidence.to_string(),
            ))
        };
        Some(Violation {
            problem: self.problem.clone().and_then(problem),
            is_advisory: matches!(
                self.problem,
                None | Some((_, Impact::Prevents([]) | Impact::PreventsCandidate([])))
            ),
            remedy: self.remedy,
            evidence,
        })
    }
}

impl Evidence {
    fn new(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            fix: fix.into(),
        }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.detail, self.fix)
    }
}

impl Server<'_> {
    fn variable(&self, name: &str) -> Option<&str> {
        self.settings.variables.get(name).map(String::as_str)
    }

    fn is_primary(&self) -> bool {
        self.primary == Some(&self.site.name)
    }

    fn prepare_command(&self) -> String {
        format!("run {}", plugin!(self.group.key, "prepare"))
    }

    /// A `ReadOnly` site has no job in a failover, so it may be configured freely: its problems only keep others from
    /// copying its data.
    fn prevented_jobs(&self, impact: Impact) -> Option<&'static [SiteJob]> {
        let is_candidate = self.site.role == SiteRole::PrimaryCandidate;
        let jobs: &[SiteJob] = match impact {
            // A candidate that skips changes could never be promoted again, so it is not an acceptable replica either.
            Impact::IncompleteReplica if is_candidate => &[Target, Replica, Acknowledger, Donor],
            Impact::UnreliableSource if is_candidate && self.is_primary() => &[Source, Target, Donor],
            Impact::UnreliableSource if is_candidate => &[Target, Acknowledger, Donor],
            Impact::IncompleteReplica | Impact::UnreliableSource => &[Acknowledger, Donor],
            Impact::PreventsCandidate(_) if !is_candidate => return None,
            Impact::Prevents(jobs) | Impact::PreventsCandidate(jobs) => jobs,
        };
        match self.site.role {
            SiteRole::PrimaryCandidate | SiteRole::DisasterRecovery => Some(jobs),
            SiteRole::ReadOnly => jobs.contains(&Donor).then_some(&[Donor]),
        }
    }
}
