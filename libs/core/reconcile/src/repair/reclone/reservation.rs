//! Keeps a recloned server from assigning the GTIDs that it discards again.
//!
//! A clone keeps the recipient's `server_uuid`, and no statement can change that. A reader that has received the discarded
//! transactions would silently skip the new ones. The primary therefore commits an empty transaction for each such GTID
//! before the clone begins.
//!
//! The recipient is first marked as having no data. [Tombstones](bloodraven_group::lineage::tombstones) show which other sites have the
//! discarded transactions.

use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::tombstones::with_tombstone_in;
use bloodraven_group::probe_results::{ProbeResults, observation_of};
use bloodraven_group::{gtids, site_data, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::sql::GTID_TAG_PRIVILEGE;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName};

use super::DataLoss;

/// About half an hour of commits, and 400 MB of binary log.
const MAX_GTIDS: u128 = 1_000_000;

/// The GTIDs that must be reserved before a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    /// The recipient's own GTIDs that the primary lacks.
    pub gtids: GtidSet,
    /// Whether the recipient is marked as having no data.
    pub is_recipient_marked: bool,
    /// A replica of the primary that has some of the transactions. It would receive their tombstones, and pass as sound.
    attached_holder: Option<SiteName>,
}

impl Reservation {
    /// `held` and `primary` are the transactions of the recipient and of the primary.
    pub(super) fn new(
        group: &Group,
        (site, server): (&SiteName, ServerUuid),
        held: &GtidSet,
        (primary_server, primary): (ServerUuid, &GtidSet),
        answers: &ProbeResults,
    ) -> Self {
        // The source of a standby would lack the empty transactions.
        if standby::is_standby(group) {
            return Self::default();
        }
        let gtids = held.only_from(server.as_uuid()).subtract(primary);
        // The long history of a server that came from elsewhere was never the group's, and a reset voids every position.
        let is_foreign = gtids.count() > MAX_GTIDS && primary.only_from(server.as_uuid()).is_empty();
        if is_foreign
            || fitness::has_problem(
                &fitness::recorded_problems(group, site),
                ProblemCode::SourceHistoryShrank,
            )
        {
            return Self::default();
        }
        let is_attached_holder = |other: &&SiteName| {
            let follows = |seen: &&ServerObservation| {
                seen.channels
                    .iter()
                    .any(|channel| channel.source_uuid == Some(primary_server))
            };
            let received = observation_of(answers, other)
                .filter(follows)
                .and_then(gtids::executed_or_received);
            let has_some =
                |received: GtidSet| !with_tombstone_in(&gtids, &received).contains(&received.intersect(&gtids));
            *other != site && received.is_some_and(has_some)
        };
        let mut sites = group.spec.sites.iter().map(|other| &other.name);
        Self {
            attached_holder: sites.find(is_attached_holder).cloned(),
            is_recipient_marked: site_data::has_discarded_data(held),
            gtids,
        }
    }

    /// Whether some of the GTIDs have a tag, which only an account with a further privilege may commit.
    pub fn has_tags(&self) -> bool {
        self.gtids.counts().any(|(_, tag, _)| tag.is_some())
    }

    /// Checks that the GTIDs can be reserved, and in a reasonable time. `grants` are the controllers' on the primary, if known.
    ///
    /// # Errors
    /// If the GTIDs are too many, need a privilege that is missing, or would hide the divergence of a replica.
    pub fn check(&self, grants: Option<&[String]>) -> Result<(), DataLoss> {
        let may_tag = grants.is_none_or(|grants| grants.iter().any(|grant| grant.contains(GTID_TAG_PRIVILEGE)));
        match self.gtids.count() {
            count if count > MAX_GTIDS => Err(DataLoss::TooManyGtids(count)),
            _ if self.has_tags() && !may_tag => Err(DataLoss::TaggedGtids),
            _ => self
                .attached_holder
                .clone()
                .map(DataLoss::SharedWithReplica)
                .map_or(Ok(()), Err),
        }
    }
}
