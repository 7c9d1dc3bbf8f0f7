//! Collects the evidence that a plan asks for.

use std::time::Duration;

use bloodraven_failover::checks::channel_tls;
use bloodraven_group::view::ServerView;
use bloodraven_group::{durability, standby};
use bloodraven_gtid::{GtidSet, ParseGtidError};
use bloodraven_ports::{
    Authority, Clock, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerObservation, SourceRead,
};
use bloodraven_reconcile::replica::comparison::{Comparison, Verdict};
use bloodraven_reconcile::replica::{ConvergenceResult, Member, Read, SourceState};
use bloodraven_types::{Group, LeaseState, SiteName, WriteLease};
use futures::future::join_all;

use super::mandate;
use super::pass::Pass;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::common::{lease, probe};

/// How long a commit in the primary's binary log may take to appear in `gtid_executed`. Allows for a stalled disk.
const COMMIT_VISIBILITY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other sites may take to show that they have a relay log's transactions.
const WITNESS_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a failover's target may take to apply what a spare has received.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member may take to respond. It allows for a new connection to a distant site.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A member that needs longer to receive the primary's transactions does not keep up.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
const BARRIER_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl<P: Ports> Pass<'_, P> {
    pub(super) async fn read(&mut self, read: Read) -> Result<(), DatabaseError> {
        let (ctx, desired) = (self.ctx, self.desired);
        let group = desired.group;
        match read {
            Read::Confirmed => {
                self.evidence.confirmed = Some(mandate::authority(ctx, desired).confirm().await.ok().map(Box::new))
            }
            Read::MayRestart { max_backoff } => {
                let (site, now) = (desired.name(), ctx.clock.monotonic());
                self.evidence.may_restart =
                    Some(
                        ctx.restarts
                            .try_restart_with_max_backoff(max_backoff, &group.key, site, now),
                    );
            }
            Read::Server => self.evidence.server = Some(observe(self.session().await?).await?),
            Read::Executed => self.evidence.executed = Some(self.session().await?.read_gtid_executed().await?),
            Read::Settings => self.evidence.settings = Some(self.session().await?.channel_settings().await?),
            Read::IsReceiverPaused => {
                let channels = self.session().await?.channel_settings().await?;
                self.evidence.is_receiver_paused = Some(channels.iter().any(|channel| channel.is_receiver_paused));
            }
            Read::TlsNote => {
                let tls = self.session().await?.channel_tls().await?;
                let configured = match &group.status.active_site {
                    Some(source) => ctx.sessions.configured_tls(group, source).await,
                    None => None,
                };
                let note = tls
                    .zip(configured)
                    .and_then(|(tls, configured)| channel_tls::tls_status_note(&tls, &configured));
                self.evidence.tls_note = Some(note);
            }
            Read::SemiSync => self.evidence.semi_sync = Some(self.session().await?.read_semi_sync().await?),
            Read::Commits => self.evidence.commits = Some(self.session().await?.commit_activity().await?),
            Read::HasNoDataChanges { server, errant } => {
                let confirmed = self.evidence.confirmed.clone().flatten();
                let (group, session) = (confirmed.as_deref().unwrap_or(group), self.session().await?);
                self.evidence.has_no_data_changes = Some(
                    ctx.errant_proofs
                        .has_no_data_changes(group, session, server, &errant)
                        .await?,
                );
            }
            Read::Comparison { replica, harmless } => {
                self.evidence.comparison = Some(self.compare(&replica, &harmless).await?)
            }
            Read::SourceSemiSync => {
                let mut source = self.take_source().await?;
                self.evidence.source_semi_sync = Some(source.read_semi_sync().await?.source);
                ctx.sessions.put(source);
            }
            Read::SourceState => {
                let mut source = self.take_source().await?;
                // In this order, a transaction that moves from one set to the other is in at least one.
                let commits = source.commit_activity().await?;
                let (server, executed) = source.read_gtid_executed().await?;
                let owned: GtidSet =
                    commits
                        .in_progress
                        .parse()
                        .map_err(|error: ParseGtidError| DatabaseError::Malformed {
                            site: desired.source.name.clone(),
                            statement: "SELECT @@GLOBAL.gtid_owned".to_owned(),
                            detail: error.to_string(),
                        })?;
                self.evidence.source_state = Some(SourceState {
                    semi_sync: commits.semi_sync,
                    server,
                    barrier: executed.union(&owned),
                });
                ctx.sessions.put(source);
            }
            Read::SourceCommits => {
                let mut source = self.take_source().await?;
                self.evidence.source_commits = Some(source.commit_activity().await?);
                ctx.sessions.put(source);
            }
            // The receiver is stopped during these two reads, and must be started again even if they fail.
            Read::IsSourceStarved => {
                self.evidence.is_source_starved = Some(self.is_source_starved().await.unwrap_or_default())
            }
            Read::HasSourceApplied { transactions } => {
                let waited = self.wait_for_source(&transactions).await;
                if let Err(error) = &waited {
                    tracing::info!(group = %group.key, %error, "could not attach an acknowledger to the target before the fence");
                }
                self.evidence.has_source_applied = Some(waited.unwrap_or_default());
            }
            Read::Outside { anew } => {
                let read = if anew {
                    SourceRead::DetailsAnew
                } else {
                    SourceRead::Details
                };
                self.evidence.outside = Some(ctx.sessions.read_source(group, read).await.map(Box::new));
            }
            Read::RelayLog => self.evidence.relay_log = Some(self.session().await?.relay_log_files().await?),
            Read::ApplierError => self.evidence.applier_error = Some(self.session().await?.applier_error()),
            Read::HasTables => self.evidence.has_tables = Some(self.session().await?.has_tables().await?),
            Read::Witnesses => {
                let answers =
                    probe::probe_sites_within(ctx, self.evidence.group(desired), &[], WITNESS_PROBE_TIMEOUT).await;
                let sets = answers
                    .into_iter()
                    .filter_map(|(site, answer)| Some((site, ServerView::try_from(answer.ok()?).ok()?.executed)));
                self.evidence.witnesses = Some(sets.collect());
            }
            Read::HoldsLease { server } => {
                let group = self.evidence.group(desired);
                let is_holder =
                    |lease: WriteLease| lease.state == LeaseState::Held && lease.holder.server_uuid == server;
                // Adopted servers have no lease until their sidecars start, and nothing replaces the primary until then.
                let is_held = lease::read_current(&ctx.store, group)
                    .await
                    .is_ok_and(|lease| lease.is_none_or(is_holder));
                self.evidence.holds_lease = Some(is_held || !group.spec.write_lease.enabled);
            }
            Read::Members { sites, barrier } => {
                let reads = sites.into_iter().map(|site| read_member(ctx, group, site, &barrier));
                self.evidence.members = Some(join_all(reads).await.into_iter().flatten().collect());
            }
        }
        Ok(())
    }

    async fn is_source_starved(&mut self) -> Result<bool, DatabaseError> {
        let mut source = self.take_source().await?;
        let is_starved = (source.read_semi_sync().await?.source).is_some_and(durability::is_starved);
        if is_starved {
            self.source = Some(source);
        } else {
            self.ctx.sessions.put(source);
        }
        Ok(is_starved)
    }

    async fn wait_for_source(&mut self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        let mut source = self.take_source().await?;
        let has_applied = source
            .wait_for_executed(&transactions.to_string(), CATCH_UP_TIMEOUT)
            .await?;
        self.source = Some(source);
        Ok(has_applied)
    }

    async fn compare(
        &mut self,
        replica: &ServerView,
        harmless: &GtidSet,
    ) -> Result<Option<ConvergenceResult>, DatabaseError> {
        let (ctx, desired) = (self.ctx, self.desired);
        let comparison = match Comparison::begin(replica, desired.source) {
            Ok(comparison) => comparison,
            Err(result) => return Ok(Some(result)),
        };
        let mut source = self.take_source().await?;
        let (server, mut executed) = source.read_gtid_executed().await?;
        if let Some(commits) = comparison.possible_commits(server, &executed) {
            source
                .wait_for_executed(&commits.to_string(), COMMIT_VISIBILITY_TIMEOUT)
                .await?;
            (_, executed) = source.read_gtid_executed().await?;
            // A commit that waits for acknowledgements is visible only on the replicas that have it, for as long as it waits.
            if (source.read_semi_sync().await?.source).is_some_and(|source| source.waiting > 0) {
                executed = executed.union(&commits);
            }
        }
        let group = self.evidence.group(desired);
        let mut verdict = comparison.judge(group, server, &executed, harmless);
        // The head sends a transaction before it shows it as executed, and a new head may need a moment to catch up.
        if let Verdict::Diverged(ConvergenceResult {
            divergent: Some(ahead), ..
        }) = &verdict
            && standby::is_standby(group)
        {
            source.wait_for_executed(&ahead.to_string(), CATCH_UP_TIMEOUT).await?;
            (_, executed) = source.read_gtid_executed().await?;
            verdict = comparison.judge(group, server, &executed, harmless);
        }
        let result = match verdict {
            Verdict::Diverged(result) if standby::is_standby(group) => {
                let outside = ctx.sessions.read_source(group, SourceRead::State).await.ok();
                Some(comparison.reconsider(group, desired.name(), result, &executed, outside.as_ref()))
            }
            Verdict::Diverged(result) => Some(result),
            Verdict::Repoint(kept) => comparison.find_purged_gap(&kept, &source.read_gtid_purged().await?),
            Verdict::Behind => {
                let purged = source.read_gtid_purged().await?;
                let transactions = observe(self.session().await?).await?.transactions();
                comparison
                    .find_purged_gap(&transactions, &purged)
                    .or(Some(ConvergenceResult::CONVERGED))
            }
            Verdict::CaughtUp => {
                let lacks_data =
                    ctx.table_presence
                        .lacks_data(&mut source, server, self.session().await?, replica.server_uuid);
                Some(if lacks_data.await? {
                    comparison.without_data()
                } else {
                    ConvergenceResult::CONVERGED
                })
            }
        };
        ctx.sessions.put(source);
        Ok(result)
    }
}

/// Reads a member as soon as it has received `barrier`, or has failed to. `None` if it does not respond in time.
async fn read_member<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: SiteName,
    barrier: &GtidSet,
) -> Option<Member> {
    let (address, clock) = (ServerAddress::administrative(group, group.site(&site)?), &ctx.clock);
    let patience = if barrier.is_empty() {
        Duration::ZERO
    } else {
        BARRIER_TIMEOUT
    };
    let read = async {
        let mut session = ctx.sessions.take_verified(&address).await.ok()?;
        let end = clock.monotonic() + patience;
        let mut server = observe(&mut session).await.ok()?;
        while server.is_receiving() && !server.transactions().contains(barrier) && clock.monotonic() < end {
            clock.sleep(BARRIER_POLL_INTERVAL).await;
            server = observe(&mut session).await.ok()?;
        }
        let semi_sync = session.read_semi_sync().await.ok()?;
        ctx.sessions.put(session);
        Some(Member {
            site,
            server,
            semi_sync,
        })
    };
    timeout(clock, MEMBER_TIMEOUT + patience, read).await?
}

/// Reads the server's state, and parses its GTID sets.
pub(crate) async fn observe(session: &mut impl DatabaseSession) -> Result<ServerView, DatabaseError> {
    let observed = session.observe().await?;
    parse(&session.address().site, observed)
}

pub(super) fn parse(site: &SiteName, observed: ServerObservation) -> Result<ServerView, DatabaseError> {
    ServerView::try_from(observed).map_err(|error| DatabaseError::Malformed {
        site: site.clone(),
        statement: "SELECT @@GLOBAL.gtid_executed".to_owned(),
        detail: error.to_string(),
    })
}
