//! The steps of `prepare`, ordered so that none of them interrupts writes or replication.

use bloodraven_types::SiteName;

use crate::finding::Finding;
use crate::sql::Sql;

/// The order of steps. Each stage completes on every site before the next one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Plugins, accounts, and the guards of read-only sites.
    Tables,
    /// Dynamic settings.
    Settings,
    /// `enforce_gtid_consistency = WARN`.
    Warn,
    /// Watch for GTID consistency warnings.
    Watch,
    /// `enforce_gtid_consistency = ON`.
    Enforce,
    /// `gtid_mode = OFF_PERMISSIVE`.
    OffPermissive,
    /// `gtid_mode = ON_PERMISSIVE`.
    OnPermissive,
    /// Wait for transactions without a GTID to finish.
    NoAnonymous,
    /// Wait for the replicas to apply those transactions.
    Applied,
    /// `gtid_mode = ON`.
    On,
    /// Replication channels.
    Channels,
    /// The guard of the writable site.
    Guard,
    /// Settings that take effect at the next start.
    Boot,
}

/// A step at one site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The stage in which the step runs.
    pub stage: Stage,
    /// The site on which the step runs.
    pub site: SiteName,
    /// The action.
    pub act: Action,
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Executes statements without binary logging.
    Run(Vec<Sql>),
    /// Like `Run`, on a server that is or should be read-only. The server is made writable for administrators only, and
    /// fenced afterwards.
    RunUnfenced(Vec<Sql>),
    /// Like `RunUnfenced`, on a fenced replica whose sidecar is running. The server is in `offline_mode` meanwhile,
    /// which disconnects its clients.
    RunOffline(Vec<Sql>),
    /// Executes statements with binary logging, so that the replicas apply them too.
    RunLogged(Vec<Sql>),
    /// Stops replication, executes statements that delete the relay log, and starts it again. The relay log must be
    /// applied, unless it has no acknowledged commit and the source can send it again.
    RunStopped {
        /// The statements.
        statements: Vec<Sql>,
        /// The site's replication source.
        source: SiteName,
    },
    /// Watches for statements that violate GTID consistency.
    WatchViolations,
    /// Waits until no transaction without a GTID is running.
    AwaitNoAnonymous,
    /// Waits until the site has reached the source's current binary log position.
    AwaitApplied {
        /// The site's replication source.
        source: SiteName,
        /// The name of the replication channel.
        channel: String,
    },
    /// Waits until both replication threads run.
    AwaitReplication,
}

/// An unmet prerequisite and the steps that fix it. There are no steps if it needs manual action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The problem.
    pub finding: Finding,
    /// The steps with which `prepare` fixes it.
    pub steps: Vec<Step>,
}

impl Need {
    /// A need that an administrator must fix manually.
    pub(crate) const fn manual(finding: Finding) -> Self {
        Self {
            finding,
            steps: Vec::new(),
        }
    }
}

/// Collects the steps of all needs in stage order, and merges statements of the same kind for the same site.
pub fn steps(needs: &[Need]) -> Vec<Step> {
    let mut all: Vec<Step> = Vec::new();
    let mut wanted: Vec<&Step> = needs.iter().flat_map(|need| &need.steps).collect();
    wanted.sort_by(|one, other| (one.stage, &one.site).cmp(&(other.stage, &other.site)));
    for (index, step) in wanted.iter().enumerate() {
        // Several replicas can need the same statement on the primary, and setting a password twice removes the older one.
        if wanted.iter().take(index).any(|earlier| earlier == step) {
            continue;
        }
        let last = all
            .last_mut()
            .filter(|last| last.stage == step.stage && last.site == step.site);
        match (last.map(|last| &mut last.act), &step.act) {
            (Some(Action::Run(before)), Action::Run(more))
            | (Some(Action::RunUnfenced(before)), Action::RunUnfenced(more))
            | (Some(Action::RunLogged(before)), Action::RunLogged(more)) => {
                let more: Vec<Sql> = more.iter().filter(|sql| !before.contains(sql)).cloned().collect();
                before.extend(more);
            }
            (_, _) => all.push((*step).clone()),
        }
    }
    all
}
