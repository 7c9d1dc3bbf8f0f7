//! Finds a server whose binary log continues the archive.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bloodraven_archive::{Cause, Commit, Entry};
use bloodraven_bucket::{Bucket, BucketError};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::binlog::{Received, TransactionStream};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, SiteName};
use tokio::time::timeout;

use crate::clients::Clients;
use crate::segments::list_commits;
use crate::sites::{self, Server, ServerState};
use crate::sql;

/// The server sends heartbeats while it searches its log.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Choice {
    Stream(Box<Source>),
    /// The archive can only continue in a new section, which begins with this set.
    Section(Cause, GtidSet),
}

pub(super) struct Source {
    pub(super) site: SiteName,
    pub(super) stream: TransactionStream,
    /// For a replica, the primary's transactions.
    limit: Option<GtidSet>,
}

impl Source {
    pub(super) const fn is_replica(&self) -> bool {
        self.limit.is_some()
    }

    /// A server logs a marker just before a clone discards its data.
    pub(super) fn may_supply(&self, gtid: &GtidSet) -> bool {
        gtid.uuids().all(|uuid| uuid != GIVEN_UP.as_uuid())
            && self.limit.as_ref().is_none_or(|limit| limit.contains(gtid))
    }
}

pub(super) async fn choose(
    clients: &Clients,
    group: &Group,
    head: &Entry,
    primary: &Server,
    state: &ServerState,
) -> Result<Choice> {
    if !state.logged.contains(&head.end) || has_reused_last_gtid(clients, head, primary, state).await? {
        return Ok(Choice::Section(Cause::Break, state.executed.clone()));
    }
    let missing = state.purged.subtract(&head.end);
    if missing.is_empty() {
        return stream_from(clients, head, primary, None).await;
    }
    // A primary that was cloned recently has no earlier logs, but a replica may.
    for site in sites::fit_replicas(group) {
        let Ok(mut replica) = Server::connect(clients, group, site).await else {
            continue;
        };
        let Ok(own) = replica.state().await else { continue };
        if head.end.contains(&own.purged) && own.executed.contains(&missing) {
            if has_reused_last_gtid(clients, head, &replica, &own).await? {
                return Ok(Choice::Section(Cause::Break, state.executed.clone()));
            }
            return stream_from(clients, head, &replica, Some(state.executed.clone())).await;
        }
    }
    Ok(Choice::Section(Cause::Gap, head.end.union(&missing)))
}

async fn stream_from(clients: &Clients, head: &Entry, server: &Server, limit: Option<GtidSet>) -> Result<Choice> {
    Ok(Choice::Stream(Box::new(Source {
        site: server.address.site.clone(),
        stream: open(clients, server, &head.end).await?,
        limit,
    })))
}

/// The last transaction of the head's section that a promotion has kept.
pub(super) async fn find_last_commit(bucket: &Bucket, head: &Entry, kept: &GtidSet) -> Result<Option<Commit>> {
    let search = async {
        for number in (head.section.first_entry..=head.number).rev() {
            let entry = bucket.entry(number).await?;
            if kept.contains(&entry.end) {
                return Ok(entry.last);
            }
            if let Some(segment) = entry
                .segment
                .filter(|segment| !segment.gtids.intersect(kept).is_empty())
            {
                return Ok(list_commits(bucket, &segment)
                    .await?
                    .into_iter()
                    .rfind(|commit| kept.contains(&commit.gtid)));
            }
        }
        Ok::<_, BucketError>(None)
    };
    match search.await {
        // No replay gets past such an object.
        Err(error) if error.is_unreadable_object() => Ok(None),
        found => Ok(found?),
    }
}

/// A server that was reset, or has lost commits in a crash, assigns their GTIDs again without any promotion.
async fn has_reused_last_gtid(clients: &Clients, head: &Entry, server: &Server, state: &ServerState) -> Result<bool> {
    let Some(last) = head
        .last
        .as_ref()
        .filter(|last| state.executed.subtract(&state.purged).contains(&last.gtid))
    else {
        return Ok(false);
    };
    let mut stream = open(clients, server, &state.executed.subtract(&last.gtid)).await?;
    loop {
        match timeout(RESPONSE_TIMEOUT, stream.receive())
            .await
            .with_context(|| cannot_read(server))?
        {
            Ok(Received::First(_, header)) => return Ok(header.gtid != last.gtid || header.time != last.time),
            Ok(_) => {}
            // The archiver's own stream finds out whether it needs the corrupt part.
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => return Ok(false),
            Err(error) => return Err(error).with_context(|| cannot_read(server)),
        }
    }
}

async fn open(clients: &Clients, server: &Server, known: &GtidSet) -> Result<TransactionStream> {
    let stream = TransactionStream::open(
        &clients.mysql,
        &server.address,
        &server.uuid,
        sql::unused_server_id()?,
        known,
    );
    let stream = async { anyhow::Ok(timeout(RESPONSE_TIMEOUT, stream).await??) };
    stream.await.with_context(|| cannot_read(server))
}

fn cannot_read(server: &Server) -> String {
    format!("cannot read the binary log of \"{}\"", server.address.site)
}
