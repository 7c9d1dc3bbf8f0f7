//! What one stage of a plan has read. An accessor returns the [`Read`] for a value that is missing.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::view::ServerView;
use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::settings;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::inspection::{ChannelSettings, CommitActivity};
use bloodraven_types::observation::{SemiSync, SemiSyncSource};
use bloodraven_types::relay_log::RelayLogFiles;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName};

use super::desired::Desired;
use super::result::ConvergenceResult;
use crate::standby::{Finding, SourceView};

/// The longest backoff between restarts of replication that stops with an error.
pub(super) const FAILING_MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The same for a receiver that stopped without one. Commits may be waiting for its acknowledgements.
pub(super) const STOPPED_MAX_BACKOFF: Duration = Duration::from_secs(16);
/// The same for a receiver that a full primary has refused. Each restart makes room for it.
pub(super) const REFUSED_MAX_BACKOFF: Duration = Duration::from_secs(4);

/// A request for the field of [`Evidence`] that has the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields of `Evidence` describe the results")]
pub enum Read {
    Confirmed,
    MayRestart {
        max_backoff: Duration,
    },
    Server,
    Executed,
    Settings,
    IsReceiverPaused,
    TlsNote,
    SemiSync,
    Commits,
    HasNoDataChanges {
        server: ServerUuid,
        errant: GtidSet,
    },
    Comparison {
        replica: Box<ServerView>,
        harmless: GtidSet,
    },
    SourceSemiSync,
    SourceState,
    SourceCommits,
    IsSourceStarved,
    HasSourceApplied {
        transactions: GtidSet,
    },
    Witnesses,
    Outside {
        /// Whether a new session must show where the address leads now.
        anew: bool,
    },
    HasTables,
    RelayLog,
    ApplierError,
    HoldsLease {
        server: ServerUuid,
    },
    Members {
        sites: Vec<SiteName>,
        /// Each site gets up to a second to receive these transactions.
        barrier: GtidSet,
    },
}

/// The source's acknowledgers, and its transactions after they were counted.
#[derive(Clone, Debug)]
pub struct SourceState {
    /// The source side of semi-sync.
    pub semi_sync: Option<SemiSyncSource>,
    /// `server_uuid`.
    pub server: ServerUuid,
    /// `gtid_owned`, and then `gtid_executed`. A client may have seen a commit succeed that is only in the former.
    pub barrier: GtidSet,
}

/// The state of another member of the in-sync set.
#[derive(Clone, Debug)]
pub struct Member {
    /// The site.
    pub site: SiteName,
    /// Its server's state.
    pub server: ServerView,
    /// Its semi-sync settings and start time, read afterwards.
    pub semi_sync: SemiSync,
}

/// The results of a stage's reads. They are about the site, unless their names say otherwise.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The group as it was read under the role lock. Only this field outlasts a stage, until the lock is released.
    pub locked: Option<Box<Group>>,
    /// The group, read uncached, if the mandate holds.
    pub confirmed: Option<Option<Box<Group>>>,
    /// Whether the backoff allows a restart, which is then counted.
    pub may_restart: Option<bool>,
    /// The server's state.
    pub server: Option<ServerView>,
    /// `server_uuid` and `gtid_executed`.
    pub executed: Option<(ServerUuid, GtidSet)>,
    /// The channels' configuration.
    pub settings: Option<Vec<ChannelSettings>>,
    /// Whether the sidecar keeps the receiver stopped.
    pub is_receiver_paused: Option<bool>,
    /// How the channel's TLS settings differ from the configured ones.
    pub tls_note: Option<Option<String>>,
    /// Both sides of semi-sync.
    pub semi_sync: Option<SemiSync>,
    /// The commits in progress.
    pub commits: Option<CommitActivity>,
    /// Whether the binary log proves that the errant transactions change no data.
    pub has_no_data_changes: Option<bool>,
    /// The result of the [comparison](super::comparison), which has none for a replica that should be repointed.
    pub comparison: Option<Option<ConvergenceResult>>,
    /// The source's side of semi-sync.
    pub source_semi_sync: Option<Option<SemiSyncSource>>,
    /// The source's acknowledgers and transactions.
    pub source_state: Option<SourceState>,
    /// The source's commits in progress.
    pub source_commits: Option<CommitActivity>,
    /// Whether a source at its connection limit responds and [lacks acknowledgements](bloodraven_group::durability::is_starved). Its
    /// session is then kept, because it might not accept another one.
    pub is_source_starved: Option<bool>,
    /// Whether the source applied the transactions within a short wait.
    pub has_source_applied: Option<bool>,
    /// `gtid_executed` of every site that responds quickly.
    pub witnesses: Option<BTreeMap<SiteName, GtidSet>>,
    /// The state of a standby's outside source.
    pub outside: Option<Result<Box<SourceView>, Finding>>,
    /// Whether the site has application tables.
    pub has_tables: Option<bool>,
    /// The applier's limit, and the files ahead of it.
    pub relay_log: Option<RelayLogFiles>,
    /// Why the applier has stopped.
    pub applier_error: Option<Option<ApplierError>>,
    /// Whether the server holds the write lease, or the group has none.
    pub holds_lease: Option<bool>,
    /// The state of those of the sites that respond quickly.
    pub members: Option<Vec<Member>>,
}

impl Evidence {
    /// Forgets everything that the actions of a step may change.
    pub fn clear(&mut self) {
        *self = Self {
            locked: self.locked.take(),
            ..Self::default()
        };
    }

    /// The group as it was read under the role lock, or else when the pass began.
    pub fn group<'a>(&'a self, desired: &Desired<'a>) -> &'a Group {
        self.locked.as_deref().unwrap_or(desired.group)
    }

    pub(super) fn confirmed(&self) -> Result<Option<&Group>, Read> {
        self.confirmed.as_ref().map(Option::as_deref).ok_or(Read::Confirmed)
    }

    pub(super) fn may_restart(&self, max_backoff: Duration) -> Result<bool, Read> {
        self.may_restart.ok_or(Read::MayRestart { max_backoff })
    }

    pub(super) fn server(&self) -> Result<&ServerView, Read> {
        self.server.as_ref().ok_or(Read::Server)
    }

    pub(super) fn executed(&self) -> Result<&(ServerUuid, GtidSet), Read> {
        self.executed.as_ref().ok_or(Read::Executed)
    }

    pub(super) fn settings(&self) -> Result<&[ChannelSettings], Read> {
        self.settings.as_deref().ok_or(Read::Settings)
    }

    pub(super) fn semi_sync(&self) -> Result<SemiSync, Read> {
        self.semi_sync.ok_or(Read::SemiSync)
    }

    pub(super) fn source_state(&self) -> Result<&SourceState, Read> {
        self.source_state.as_ref().ok_or(Read::SourceState)
    }

    pub(super) fn commits(&self) -> Result<&CommitActivity, Read> {
        self.commits.as_ref().ok_or(Read::Commits)
    }

    /// The transactions in `harmless` do not count as a divergence.
    pub(super) fn comparison(&self, harmless: &GtidSet) -> Result<Option<&ConvergenceResult>, Read> {
        let server = self.server()?;
        let read = || Read::Comparison {
            replica: Box::new(server.clone()),
            harmless: harmless.clone(),
        };
        self.comparison.as_ref().map(Option::as_ref).ok_or_else(read)
    }

    /// Whether a receiver is in its handshake. A restart would begin that again, and MySQL ends one that takes too long.
    pub(super) fn is_connecting(&self) -> Result<bool, Read> {
        Ok(self.settings()?.iter().any(|channel| channel.connecting))
    }

    /// Why the site's replication must not be touched. Starting an applier that an administrator stopped before a
    /// `DROP TABLE` would destroy the last copy of that table.
    pub(super) fn reason_to_skip(&self, desired: &Desired<'_>) -> Result<Option<String>, Read> {
        let problems = fitness::recorded_problems(self.group(desired), desired.name());
        Ok(match fitness::find_problem(&problems, ProblemCode::Paused) {
            Some(pause) => Some(pause.message.clone()),
            None => settings::reason_to_skip_channels(self.settings()?),
        })
    }
}
