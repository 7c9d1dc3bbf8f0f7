//! The server outside the group, which a standby follows.

use bloodraven_group::primary;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::ServerObservation;
use bloodraven_types::SiteName;
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::source::SourceObservation;

use crate::mutant::Mutant;
use crate::world::WorldState;

impl WorldState {
    /// What the topology manager reads from the source.
    pub(crate) fn describe_source(&self, seen: ServerObservation) -> SourceObservation {
        let mut source = SourceObservation::new(seen.server_uuid, "8.4.2".to_owned());
        let is_requested = self.api.group().annotation(CUTOVER).is_some();
        let is_mistaken = is_requested && self.has_mutant(Mutant::SourceTakenForReadOnly);
        source.read_only = seen.read_only || is_mistaken;
        source.super_read_only = seen.super_read_only || is_mistaken;
        source.is_replica = !seen.channels.is_empty();
        let executed: GtidSet = seen.gtid_executed.parse().unwrap_or_default();
        let head = primary::head(self.api.group()).and_then(|head| self.servers.get(head));
        source.gtid_executed = match head {
            Some(head) if self.has_mutant(Mutant::SourceNotCompared) => {
                let received = head.channels.iter().map(|channel| &channel.received);
                received.fold(executed.union(&head.executed), |all, more| all.union(more))
            }
            Some(head) if self.has_mutant(Mutant::CutoverBeforeCatchUp) && seen.read_only => head.executed.clone(),
            Some(_) | None => executed,
        }
        .to_string();
        source
    }

    /// Stops a receiver without retries if its source is lost. If another server has taken the address, it connects to that.
    pub(crate) fn end_lost_connections(&mut self, site: &SiteName) {
        let channel = self.servers.get(site).and_then(|server| server.channels.first());
        let Some(channel) = channel.filter(|channel| channel.connects_once && channel.is_receiving(self.now)) else {
            return;
        };
        let source = self.source_of(channel).filter(|source| self.can_send_to(source, site));
        let source = source.map(|source| source.uuid);
        let server = self.servers.get_mut(site);
        for channel in server.into_iter().flat_map(|server| &mut server.channels) {
            if source.is_none() {
                channel.io_error = Some("Error reconnecting to source".to_owned());
            } else if channel.source_uuid != source {
                channel.position = 0;
            }
        }
    }
}
