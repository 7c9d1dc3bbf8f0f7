//! Copies the primary's transactions to the bucket, across failovers.

mod source;
mod spool;

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::{Cause, Entry, Owner, Promotion};
use bloodraven_group::restore::unfinished;
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::binlog::Received;
use bloodraven_ports::Clock as _;
use bloodraven_types::Group;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::source::{Choice, Source};
use self::spool::Spool;
use crate::clients::{Clients, is_failing_over};
use crate::outage;
use crate::sites::{self, Server, ServerState};

/// With the age of a sample and the upload, this keeps the archive less than 10 s behind.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A server that has nothing to send sends a heartbeat each second. Only a very large event takes this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Logs that the server has sent may be purged while their last events are still in transit, but not for this long.
const PURGE_PATIENCE: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(16);
const MAX_SAMPLES: usize = 600;

/// What the archiver knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) head: Option<Entry>,
    /// Why nothing is being archived.
    pub(crate) problem: Option<String>,
}

pub(crate) async fn run(clients: Clients, state: watch::Sender<State>) {
    let (mut is_prepared, mut delay) = (false, RETRY_DELAY);
    loop {
        let seen = clients.watched.borrow().clone();
        let attempt = async {
            if !is_prepared {
                clients.bucket.prepare().await?;
                is_prepared = true;
            }
            Box::pin(archive(&clients, &state)).await
        };
        if let Err(error) = attempt.await {
            let problem = Some(format!("the binary log is not being archived: {error:#}"));
            if state.borrow().problem != problem {
                tracing::warn!(error = format!("{error:#}"), "cannot archive the binary log");
            }
            // Each attempt makes the primary search its current log.
            delay = if state.borrow().problem.is_some() {
                MAX_RETRY_DELAY.min(delay * 2)
            } else {
                RETRY_DELAY
            };
            state.send_modify(|state| state.problem = problem);
            let roles = |group: &Group| {
                (
                    group.status.lineage.clone(),
                    group.status.active_site.clone(),
                    group.status.claim.clone(),
                )
            };
            let changed = clients.wait_for(|now| seen.as_deref().map(roles) != Some(roles(now)));
            let _ = tokio::join!(sleep(RETRY_DELAY), timeout(delay, changed));
        }
    }
}

/// Fails if another group writes the archive.
pub(crate) fn check_owner(clients: &Clients, head: &Entry, group: &Group) -> Result<()> {
    let Owner { group: name, uid } = &head.section.timeline.owner;
    ensure!(
        head.section.timeline.owner == Owner::from(group),
        "{} belongs to the group {name} with the UID {uid}; to keep this group's data, set backup.url to a new prefix; to \
         replace it with the archived data, run `kubectl bloodraven restore`",
        clients.bucket.url()
    );
    Ok(())
}

/// Takes one step in the journal, or streams until the source changes. Each attempt begins with what the bucket has.
async fn archive(clients: &Clients, state: &watch::Sender<State>) -> Result<()> {
    let head = clients.bucket.head().await?;
    state.send_modify(|state| state.head.clone_from(&head));
    let group = clients.group().await?;
    ensure!(unfinished(&group).is_none(), "a restore is replacing the group's data");
    let lineage = Promotion::all(&group);
    let Some(head) = head else {
        let start = Server::primary(clients, &group).await?.state().await?;
        check_settled(clients, &group, &start).await?;
        let primary = lineage.into_iter().next().context("status.lineage is invalid")?;
        let first = Entry::first(
            Owner::from(&group),
            primary,
            start.executed,
            clients.clock.now().inner(),
        );
        return Ok(clients.bucket.append(&first).await?);
    };
    check_owner(clients, &head, &group)?;
    if let Some(mut next) = head.successor().follow(&lineage)? {
        ensure!(!is_replacing_data(&group), "a restore is replacing the group's data");
        if next.section.cause == Cause::Promotion && next.last.is_none() {
            next.last = source::find_last_commit(&clients.bucket, &head, &next.end).await?;
        }
        return begin_section(clients, &head, &next).await;
    }
    let mut primary = Server::primary(clients, &group).await?;
    let sample = primary.state().await?;
    let (head, cause, start) = match source::choose(clients, &group, &head, &primary, &sample).await? {
        Choice::Section(cause, start) => (head, cause, start),
        Choice::Stream(source) => {
            tracing::info!(site = %source.site, entry = head.number, "archiving the binary log");
            let mut session = Session {
                clients,
                state,
                group: &group,
                head,
                spool: Spool::new(&clients.config.backup.work_dir)?,
                samples: VecDeque::from([sample.clone()]),
            };
            let ended = session.stream(*source, &mut primary).await?;
            // These may be the last transactions of a lost primary.
            session.flush().await?;
            let (skipped, error) = match ended {
                End::SourceChanged => return Ok(()),
                End::Failed(error) => return Err(error),
                // A gap must include the corrupt transaction, which only the next attempt's sample does.
                End::Corrupt(error) if session.head.end.contains(&sample.executed) => return Err(error),
                End::Corrupt(error) => (sample.executed.clone(), format!("{error:#}")),
                End::Unreplayable(gtid, clause) => {
                    let error = format!("transaction {gtid} has {clause}, which no restore can replay");
                    (gtid, error)
                }
            };
            tracing::warn!(error, "skipping an unusable binary log");
            let start = session.head.end.union(&skipped);
            (session.head, Cause::Gap, start)
        }
    };
    check_settled(clients, &group, &sample).await?;
    begin_section(clients, &head, &head.successor().begin_section(cause, start)).await
}

/// Only a primary that the status confirms afterwards shows where the history continues.
async fn check_settled(clients: &Clients, before: &Group, sample: &ServerState) -> Result<()> {
    let group = clients.group().await?;
    ensure!(!is_replacing_data(&group), "a restore is replacing the group's data");
    let is_settled = sample.is_writable && !is_failing_over(&group) && group.status.lineage == before.status.lineage;
    ensure!(is_settled, "the group has no writable primary");
    Ok(())
}

/// `first` must follow the successor of `head`. That entry preserves `complete_to`, which an idle archiver only writes to the head.
pub(crate) async fn begin_section(clients: &Clients, head: &Entry, first: &Entry) -> Result<()> {
    clients.bucket.append(&head.successor()).await?;
    clients.bucket.append(first).await?;
    tracing::info!(
        cause = ?first.section.cause,
        site = first.section.primary.site,
        entry = first.number,
        "began a section of the archive"
    );
    Ok(())
}

enum End {
    SourceChanged,
    Failed(anyhow::Error),
    Corrupt(anyhow::Error),
    /// The transaction, and its clause.
    Unreplayable(GtidSet, &'static str),
}

/// One connection to a source.
struct Session<'a> {
    clients: &'a Clients,
    state: &'a watch::Sender<State>,
    group: &'a Group,
    head: Entry,
    spool: Spool,
    /// The primary's states that the archive has not reached, oldest first.
    samples: VecDeque<ServerState>,
}

impl Session<'_> {
    /// An error means that the spool or the bucket has failed.
    async fn stream(&mut self, mut source: Source, primary: &mut Server) -> Result<End> {
        let (clients, group) = (self.clients, self.group);
        // The watch may still be behind the group that was read.
        let _ = timeout(
            RETRY_DELAY,
            clients.wait_for(|now| now.status.lineage == group.status.lineage),
        )
        .await;
        let mut changed = std::pin::pin!(async {
            let seen = clients.watched.borrow().clone();
            let differs =
                |one: &Group, other: &Group| one.uid != other.uid || one.status.lineage != other.status.lineage;
            clients
                .wait_for(|now| differs(now, group) && seen.as_deref() != Some(now))
                .await;
        });
        let start = Instant::now();
        let (mut next_flush, mut last_event, mut last_unpurged) = (start + SAMPLE_INTERVAL, start, start);
        let mut next_sample = std::pin::pin!(sleep_until(next_flush));
        loop {
            let received = tokio::select! {
                () = &mut changed => return Ok(End::SourceChanged),
                () = &mut next_sample => None,
                received = source.stream.receive() => Some(received),
            };
            match received {
                Some(Ok(Received::First(_, header))) if !source.may_supply(&header.gtid) => {
                    return Ok(End::Failed(anyhow::anyhow!(
                        "\"{}\" has supplied all that it can",
                        source.site
                    )));
                }
                Some(Ok(received)) => {
                    if let Received::Last(_, header, summary) = &received
                        && let Some(clause) =
                            summary.unreplayable_clause(self.clients.config.backup.keyring_dir.is_some())
                    {
                        return Ok(End::Unreplayable(header.gtid.clone(), clause));
                    }
                    if self.spool.must_flush_before(&received) {
                        self.flush().await?;
                    }
                    self.spool.add(received)?;
                    last_event = Instant::now();
                }
                Some(Err(error)) => {
                    let end = if error.kind() == ErrorKind::InvalidData {
                        End::Corrupt
                    } else {
                        End::Failed
                    };
                    return Ok(end(
                        anyhow::Error::new(error).context(format!("cannot read the binary log of \"{}\"", source.site))
                    ));
                }
                None => {
                    let sample = match primary.state().await {
                        Ok(sample) => sample,
                        Err(error) => return Ok(End::Failed(error)),
                    };
                    let received = self.head.end.union(self.spool.gtids());
                    // After a reset of the logs the stream only goes idle, and the new commits seem to be archived already.
                    if !sample.logged.contains(&received) {
                        return Ok(End::SourceChanged);
                    }
                    if received.contains(&sample.purged) {
                        last_unpurged = Instant::now();
                        if source.is_replica() {
                            return Ok(End::SourceChanged);
                        }
                    }
                    if last_event.elapsed() > SILENCE_TIMEOUT
                        || (!source.is_replica() && last_unpurged.elapsed() > PURGE_PATIENCE)
                    {
                        return Ok(End::SourceChanged);
                    }
                    // No more commits can join the segment of a fenced primary, and a restore waits for it.
                    if !sample.is_writable && !self.spool.gtids().is_empty() && received.contains(&sample.executed) {
                        next_flush = Instant::now();
                    }
                    self.samples.truncate(MAX_SAMPLES);
                    self.samples.push_back(sample);
                    next_sample.as_mut().reset(Instant::now() + SAMPLE_INTERVAL);
                }
            }
            if Instant::now() >= next_flush && !self.spool.is_inside_transaction() {
                next_flush = Instant::now() + FLUSH_INTERVAL;
                self.flush().await?;
                self.state.send_modify(|state| state.problem = None);
            }
        }
    }

    /// Stores the complete transactions, or else that there are none.
    async fn flush(&mut self) -> Result<()> {
        let (bucket, watched) = (&self.clients.bucket, self.clients.watched.borrow().clone());
        let group = watched.as_deref().unwrap_or(self.group);
        let (events, warning) = (sites::enabled_events(group), sites::describe_unlogged_changes(group));
        let partial_revokes = self
            .samples
            .back()
            .map_or(self.head.partial_revokes, |sample| sample.partial_revokes);
        let plugins = self
            .samples
            .back()
            .map_or(&self.head.plugins, |sample| &sample.plugins)
            .clone();
        let has_changed = plugins != self.head.plugins
            || (&events, &warning, partial_revokes)
                != (&self.head.enabled_events, &self.head.warning, self.head.partial_revokes);
        let mut next = match self.spool.take()? {
            Some((file, mut segment, last)) => {
                let id = self.clients.ids.next_id().simple().to_string();
                segment.data = bucket.upload_segment(self.head.number + 1, &id, file).await?;
                self.head.with_segment(segment, last)
            }
            None if has_changed => self.head.successor(),
            None => self.head.clone(),
        };
        (next.enabled_events, next.warning, next.partial_revokes) = (events, warning, partial_revokes);
        next.plugins = plugins;
        while let Some(sample) = self.samples.pop_front_if(|sample| next.end.contains(&sample.executed)) {
            // A fenced server says nothing about the commits of its successor.
            next.complete_to = sample.is_writable.then_some(sample.time).or(next.complete_to);
        }
        // Of two copies of one entry, readers take that with the later time, and the primary's clock can be set back.
        if next.number == self.head.number && next.complete_to < self.head.complete_to {
            next = next.successor();
        }
        if next.number > self.head.number {
            bucket.append(&next).await?;
        } else if next != self.head {
            bucket.refresh_head(&next).await?;
        }
        self.state.send_modify(|state| state.head = Some(next.clone()));
        self.head = next;
        Ok(())
    }
}

/// Waits until the archive has recorded the group's last promotion, and returns the head and the group.
pub(crate) async fn wait_until_current(clients: &Clients) -> Result<(Entry, Group)> {
    let mut deadline = outage::Deadline::after(SILENCE_TIMEOUT);
    while !deadline.has_expired(&clients.bucket).await {
        if let Some(head) = clients.bucket.head().await? {
            let group = clients.group().await?;
            check_owner(clients, &head, &group)?;
            ensure!(!is_replacing_data(&group), "a restore is replacing the group's data");
            if head.follow(&Promotion::all(&group))?.is_none() && !is_failing_over(&group) {
                return Ok((head, group));
            }
        }
        sleep(RETRY_DELAY).await;
    }
    bail!("the archive does not follow a primary; see `kubectl bloodraven status`")
}
