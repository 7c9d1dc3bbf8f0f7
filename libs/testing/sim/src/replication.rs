//! Replication of transactions and heartbeats along the channels.

use std::time::Duration;

use bloodraven_types::SiteName;

use crate::mutant::Mutant;
use crate::replica::Replica;
use crate::server::{Link, Server};
use crate::transaction::CommittedTransaction;
use crate::world::WorldState;

impl WorldState {
    /// For each channel of a site, whether its source is reachable.
    pub(crate) fn channel_connectivity(&self, site: &SiteName) -> Vec<bool> {
        let channels = self.servers.get(site).map_or(&[][..], |server| &server.channels);
        let reached = channels.iter().map(|channel| {
            self.source_of(channel)
                .is_some_and(|source| self.can_send_to(source, site))
        });
        reached.collect()
    }

    /// Records a heartbeat on each channel whose source is reachable.
    pub(crate) fn record_heartbeats(&mut self, site: &SiteName, connected: &[bool]) {
        let now = self.now;
        let channels = self.servers.get_mut(site).into_iter();
        let channels = channels.flat_map(|server| &mut server.channels);
        for (channel, _) in channels.zip(connected).filter(|(_, connected)| **connected) {
            if channel.is_receiving(now) {
                channel.last_heartbeat_at = Some(now);
            }
        }
    }

    /// Whether the source's commits reach the site. It refuses a replica that lacks transactions which are in no binary log.
    pub(crate) fn can_send_to(&self, source: &Server, site: &SiteName) -> bool {
        let has_purged = |server: &Server| server.executed.contains(&source.purged);
        self.is_reachable_from(source, site)
            && (source.purged.is_empty() || self.servers.get(site).is_some_and(has_purged))
    }

    /// A server that is down or frozen receives nothing.
    pub(crate) fn is_reachable_from(&self, source: &Server, site: &SiteName) -> bool {
        let is_down = self
            .servers
            .get(site)
            .is_some_and(|server| server.link == Link::Refusing || server.frozen);
        !is_down && source.reachability() == Link::Up && self.are_sites_connected(&source.site, site)
    }

    /// Whether an applier holds a partial transaction because its source was lost while sending it. A source that was
    /// fenced for a planned failover has sent everything.
    pub(crate) fn has_partial_transaction(&self, site: &SiteName) -> bool {
        let planned = self.api.group().run().is_some_and(|run| run.phase.needs_claim());
        if planned || !self.partial_transfers {
            return false;
        }
        let lost = |channel: &Replica| {
            channel.sql_started
                && self
                    .source_of(channel)
                    .is_some_and(|source| !self.can_send_to(source, site))
        };
        let server = self.servers.get(site);
        server.is_some_and(|server| server.channels.iter().any(lost))
    }

    pub(crate) fn source_of(&self, channel: &Replica) -> Option<&Server> {
        self.servers.values().find(|server| server.address == channel.source)
    }

    /// Replicates all due transactions along the running channels, including chains of servers.
    pub(crate) fn replicate(&mut self) {
        let sites: Vec<SiteName> = self
            .servers
            .values()
            .filter(|server| !server.channels.is_empty())
            .map(|server| server.site.clone())
            .collect();
        loop {
            let mut moved = false;
            for site in &sites {
                moved |= self.replicate_to(site);
            }
            if !moved {
                break;
            }
        }
        self.next_arrival = self.next_event_at();
    }

    /// The next time a transaction arrives or is applied, or a thread starts, if nothing else changes.
    fn next_event_at(&self) -> Duration {
        let servers = self.servers.values();
        let channels = servers.flat_map(|server| server.channels.iter().map(move |channel| (server, channel)));
        let moments = channels.flat_map(|(server, channel)| {
            let received = self
                .source_of(channel)
                .and_then(|source| source.commits.get(channel.position))
                .map(|next| {
                    (next.at + channel.transit)
                        .max(channel.connected_at)
                        .max(server.next_receive_at)
                });
            let applied = channel.relay.front().map(|next| next.at + channel.lag + channel.delay);
            // An overdue transaction is blocked until the world changes, and any change recomputes this time.
            let moments = [received, applied].into_iter().flatten();
            moments.map(|at| at.max(channel.up_at)).filter(|at| *at > self.now)
        });
        let flushes = self.servers.values().flat_map(|server| &server.flushing);
        let flushes = flushes.map(|commit| commit.at).filter(|at| *at > self.now);
        moments.chain(flushes).min().unwrap_or(Duration::MAX)
    }

    /// Receives, then applies, the transactions that are due. Returns whether there were any.
    fn replicate_to(&mut self, site: &SiteName) -> bool {
        self.end_lost_connections(site);
        let received = self.receive_at(site);
        self.apply_at(site) || received
    }

    fn receive_at(&mut self, site: &SiteName) -> bool {
        let now = self.now;
        let Some(server) = self.servers.get(site) else {
            return false;
        };
        let (mut updates, mut acknowledged) = (Vec::new(), None);
        for (index, channel) in server.channels.iter().enumerate() {
            let source = self.source_of(channel).filter(|source| self.can_send_to(source, site));
            let Some(source) = source.filter(|_| channel.is_receiving(now)) else {
                continue;
            };
            let due = source.commits.iter().skip(channel.position);
            let (mut position, mut fresh) = (channel.position, Vec::new());
            for one in due.take_while(|commit| commit.at + channel.transit <= now) {
                if !server.has_executed(one.transaction)
                    && channel.relay.iter().all(|kept| kept.transaction != one.transaction)
                {
                    if now < server.next_receive_at || !(server.receive_interval.is_zero() || fresh.is_empty()) {
                        break;
                    }
                    fresh.push(*one);
                    // An acknowledgement covers the earlier commits too. A transaction that is not sent gets none.
                    if channel.acknowledges {
                        acknowledged = Some((source.site.clone(), position + 1));
                    }
                }
                position += 1;
            }
            updates.push((index, position, source.uuid, fresh));
        }
        if let Some((source, position)) = acknowledged
            && let Some(source) = self.servers.get_mut(&source)
        {
            source.acknowledged_positions.insert(site.clone(), position);
        }
        let Some(server) = self.servers.get_mut(site) else {
            return false;
        };
        let mut moved = false;
        for (index, position, source_uuid, fresh) in updates {
            let Some(channel) = server.channels.get_mut(index) else {
                continue;
            };
            channel.position = position;
            channel.source_uuid = Some(source_uuid);
            // Nothing depends on the files of other channels.
            let has_files = channel.connects_once || channel.files.limit.is_some();
            if channel.files.connected_to.replace(source_uuid) != Some(source_uuid) && has_files {
                channel.files.rotate(&channel.received);
            }
            moved |= !fresh.is_empty();
            for one in fresh {
                let (origin, number) = (one.transaction.origin.as_uuid(), one.transaction.number);
                if one.transaction.has_gtid {
                    // Transaction numbers start at 1, so the interval is valid.
                    let _ = channel.received.insert_interval(origin, None, number, number);
                }
                channel.relay.push_back(one);
                if channel.files.write() && has_files {
                    channel.files.rotate(&channel.received);
                }
            }
        }
        if moved {
            server.next_receive_at = now + server.receive_interval;
        }
        moved
    }

    fn apply_at(&mut self, site: &SiteName) -> bool {
        let (now, has_limits) = (self.now, !self.has_mutant(Mutant::ApplierLimitIgnored));
        let Some(server) = self.servers.get_mut(site) else {
            return false;
        };
        // As on a real server, the applier's commits wait for acknowledgements too, and a replica gets none.
        let awaits_acks = server
            .examination
            .semi_sync
            .is_some_and(|source| source.enabled && source.lossless);
        if server.applier_blocker().is_some() || awaits_acks {
            return false;
        }
        let mut due = Vec::new();
        for channel in server.channels.iter_mut().filter(|channel| channel.is_applying(now)) {
            loop {
                channel.sql_started = !(has_limits && channel.files.is_at_limit(channel.relay.len()));
                let is_due = |next: &mut CommittedTransaction| next.at + channel.lag + channel.delay <= now;
                match channel.relay.pop_front_if(|next| channel.sql_started && is_due(next)) {
                    Some(next) => due.push(next.transaction),
                    None => break,
                }
            }
        }
        let mut moved = false;
        for transaction in due {
            if !server.has_executed(transaction) {
                server.apply(transaction, now);
                moved = true;
            }
        }
        moved
    }
}
