//! Runs plans against a model of the replica `fra`, whose primary `iad` has ten transactions.

use std::collections::BTreeMap;

use bloodraven_group::durability;
use bloodraven_group::view::ServerView;
use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::replica::comparison::{Comparison, Verdict};
use bloodraven_reconcile::replica::{
    Action, Change, ConvergenceResult, Desired, Evidence, Mandate, Member, Plan, Read, SourceState, Then,
};
use bloodraven_types::inspection::{ChannelSettings, CommitActivity};
use bloodraven_types::observation::{SemiSync, SemiSyncReplica, SemiSyncSource, ServerObservation};
use bloodraven_types::{Group, SiteName};

use super::{FRA, IAD, PDX, at, gtids, server, servers, site};

/// A primary whose commit has no acknowledger.
const WAITING: SemiSyncSource = SemiSyncSource {
    enabled: true,
    active: true,
    lossless: true,
    wait_for: 1,
    clients: 0,
    waiting: 1,
};

pub(crate) struct Replica {
    pub(crate) group: Group,
    pub(crate) server: ServerObservation,
    pub(crate) settings: ChannelSettings,
    pub(crate) acknowledges: bool,
    pub(crate) witnesses: BTreeMap<SiteName, GtidSet>,
    /// Everything that the plans have asked for.
    pub(crate) actions: Vec<Action>,
}

pub(crate) fn history() -> GtidSet {
    gtids(IAD, "1-10").parse().unwrap()
}

impl Replica {
    /// A replica that follows the primary, and has two transactions only in its relay log.
    pub(crate) fn new(group: Group) -> Self {
        let (mut server, mut settings) = (servers::replica(FRA), ChannelSettings::default());
        (server.gtid_executed, server.channels[0].retrieved_gtid_set) = (gtids(IAD, "1-8"), gtids(IAD, "1-10"));
        settings.auto_position = true;
        let acknowledges = durability::is_listed_acker(&group, &site(FRA));
        Self {
            group,
            server,
            settings,
            acknowledges,
            witnesses: BTreeMap::new(),
            actions: Vec::new(),
        }
    }

    /// Runs a pass, and panics if it changes the server without the role lock. `None` if it is abandoned.
    pub(crate) fn run<P: Plan>(&mut self, mandate: Mandate, mut plan: P) -> Option<P::Output> {
        let group = &self.group.clone();
        let source = if matches!(mandate, Mandate::Spare(_)) { PDX } else { IAD };
        let desired = Desired {
            group,
            site: group.site(&site(FRA))?,
            source: group.site(&site(source))?,
            mandate,
        };
        let mut evidence = Evidence::default();
        for _ in 0..100 {
            let step = match plan.next(&desired, &evidence, at(0)) {
                Ok(step) => step,
                Err(read) => {
                    self.answer(read, &desired, &mut evidence);
                    continue;
                }
            };
            evidence.clear();
            for action in step.actions {
                if let Action::Change(change) = &action {
                    assert!(evidence.locked.is_some(), "{change:?} without the role lock");
                    self.apply(change);
                } else if let Action::Record(change) = &action {
                    self.group = change.apply(&self.group)?;
                } else if matches!(action, Action::Lock(_) | Action::Unlock) {
                    evidence.locked = (action != Action::Unlock).then(|| Box::new(self.group.clone()));
                }
                self.actions.push(action);
            }
            match step.then {
                Then::Stage(next) => plan = next,
                Then::Done(output) => return Some(output),
                Then::Abandon => return None,
            }
        }
        panic!("the pass does not end: {:?}", self.actions);
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.actions.iter().filter_map(|action| {
            if let Action::Change(change) = action {
                Some(change)
            } else {
                None
            }
        })
    }

    fn answer(&self, read: Read, desired: &Desired<'_>, evidence: &mut Evidence) {
        let view = ServerView::try_from(self.server.clone()).unwrap();
        match read {
            Read::Confirmed => evidence.confirmed = Some(Some(Box::new(self.group.clone()))),
            Read::MayRestart { .. } => evidence.may_restart = Some(true),
            Read::Server => evidence.server = Some(view),
            Read::Executed => evidence.executed = Some((view.server_uuid, view.executed)),
            Read::Settings => evidence.settings = Some(vec![self.settings.clone()]),
            Read::IsReceiverPaused => evidence.is_receiver_paused = Some(self.settings.is_receiver_paused),
            Read::ApplierError => evidence.applier_error = Some(None),
            Read::TlsNote => evidence.tls_note = Some(None),
            Read::SemiSync => {
                let replica = Some(SemiSyncReplica {
                    enabled: self.acknowledges,
                    active: self.acknowledges && view.is_receiving(),
                });
                evidence.semi_sync = Some(SemiSync {
                    source: None,
                    replica,
                    server: None,
                });
            }
            Read::HasNoDataChanges { .. } => evidence.has_no_data_changes = Some(false),
            Read::Comparison { replica, harmless } => {
                let comparison = Comparison::begin(&replica, desired.source);
                evidence.comparison = Some(
                    match comparison.map(|begun| begun.judge(&self.group, server(IAD), &history(), &harmless)) {
                        Err(result) | Ok(Verdict::Diverged(result)) => Some(result),
                        Ok(Verdict::Behind | Verdict::CaughtUp) => Some(ConvergenceResult::CONVERGED),
                        Ok(Verdict::Repoint(_)) => None,
                    },
                );
            }
            Read::SourceSemiSync => evidence.source_semi_sync = Some(Some(WAITING)),
            Read::IsSourceStarved => evidence.is_source_starved = Some(durability::is_starved(WAITING)),
            Read::SourceState => {
                evidence.source_state = Some(SourceState {
                    semi_sync: Some(SemiSyncSource { clients: 2, ..WAITING }),
                    server: server(IAD),
                    barrier: history(),
                })
            }
            Read::SourceCommits => evidence.source_commits.insert(CommitActivity::default()).semi_sync = Some(WAITING),
            Read::HasSourceApplied { transactions } => {
                evidence.has_source_applied = Some(history().contains(&transactions))
            }
            Read::Witnesses => evidence.witnesses = Some(self.witnesses.clone()),
            Read::Members { sites, .. } => {
                let members = sites.into_iter().filter_map(|site| {
                    let observation = ServerObservation {
                        gtid_executed: self.witnesses.get(&site)?.to_string(),
                        ..servers::replica(site.as_str())
                    };
                    let replica = Some(SemiSyncReplica {
                        enabled: true,
                        active: true,
                    });
                    Some(Member {
                        site,
                        server: observation.try_into().ok()?,
                        semi_sync: SemiSync {
                            source: None,
                            replica,
                            server: None,
                        },
                    })
                });
                evidence.members = Some(members.collect());
            }
            Read::Outside { .. } | Read::HasTables | Read::RelayLog => {
                panic!("only the plan of a head reads an outside source")
            }
            Read::Commits | Read::HoldsLease { .. } => {
                panic!("only the primary's plan reads its own commits and lease")
            }
        }
    }

    /// Panics at a change that MySQL would refuse, that would delete the relay log unannounced, or that the status does not cover.
    fn apply(&mut self, change: &Change) {
        if let Change::Acknowledge(is_enabled) = *change {
            assert!(!is_enabled || durability::is_listed_acker(&self.group, &site(FRA)));
            self.acknowledges = is_enabled;
        }
        let Some(channel) = self.server.channels.first_mut() else {
            return;
        };
        match change {
            Change::StopReceiver => channel.io_running = false,
            Change::StartReceiver => channel.io_running = true,
            Change::StartApplier => channel.sql_running = channel.sql_error.is_none(),
            Change::StopThreads => (channel.io_running, channel.sql_running) = (false, false),
            Change::StartThreads => (channel.io_running, channel.sql_running) = (true, channel.sql_error.is_none()),
            Change::RepointReceiver(_) => {
                assert!(!std::mem::replace(&mut channel.io_running, true) && channel.sql_running)
            }
            Change::SetSource(..) => assert!(!channel.io_running && !channel.sql_running),
            Change::SetDelay(_)
            | Change::SetTls(_)
            | Change::Detach
            | Change::RequireAcknowledgements(_)
            | Change::StartApplierBefore(_)
            | Change::FollowSource(..) => {
                panic!("unexpected {change:?}")
            }
            Change::Acknowledge(_) | Change::StopWaiting => {}
        }
    }
}
