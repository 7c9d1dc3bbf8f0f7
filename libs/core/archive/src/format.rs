//! The documents in the bucket. Every later release must read them: add only optional fields.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_gtid::GtidSet;
use bloodraven_types::text::listed;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The version of the bucket's format.
pub const FORMAT_VERSION: u32 = 1;

/// A compressed and encrypted stream, divided into objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Blob {
    /// The objects' name, without the number of the part.
    pub name: String,
    /// The SHA-256 digest of each part.
    pub parts: Vec<String>,
    /// The size of all parts.
    pub stored_bytes: u64,
}

/// The group that writes a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// `namespace/name`.
    pub group: String,
    /// `metadata.uid`.
    pub uid: String,
}

/// The journal from one restore to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// Counted from 1.
    pub number: u64,
    /// The number of its first entry.
    pub first_entry: u64,
    /// When it began.
    pub start_time: Timestamp,
    /// The only group that may extend it.
    pub owner: Owner,
}

/// An entry of `status.lineage`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promotion {
    /// The promoted site.
    pub site: String,
    /// Its `server_uuid`.
    pub server_uuid: String,
    /// Its transactions at the promotion.
    pub gtid_set: GtidSet,
}

/// Why a section begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The archive is new.
    Start,
    /// The primary has changed.
    Promotion,
    /// Transactions were purged or corrupted before they were archived, or cannot be replayed.
    Gap,
    /// Nothing proves that the group's data descends from the archived history. No replay crosses this point.
    Break,
    /// The group was restored.
    Restore,
}

/// Consecutive entries in which the history only grows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Section {
    /// The number of its first entry, which has no segment.
    pub first_entry: u64,
    /// The entry from which it continues.
    pub parent: Option<u64>,
    /// Why it begins.
    pub cause: Cause,
    /// Its timeline.
    pub timeline: Timeline,
    /// The promotion of its primary.
    pub primary: Promotion,
    /// Other promotions since the parent entry, newest first.
    pub intermediate: Vec<Promotion>,
    /// If set, the earlier transactions outside this set are discarded.
    pub kept: Option<GtidSet>,
    /// The GTIDs that a restore has added without a transaction: one that identifies the timeline, and the discarded ones.
    pub marker: GtidSet,
    /// The history at its beginning.
    pub start: GtidSet,
}

/// One entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// Counted from 1, across timelines.
    pub number: u64,
    /// Repeated in each entry, so that the last one describes the whole section.
    pub section: Section,
    /// The history, including this entry.
    pub end: GtidSet,
    /// Every transaction that the primary had committed at this time is in `end`.
    pub complete_to: Option<Timestamp>,
    /// The last transaction of `end`, if it is known.
    pub last: Option<Commit>,
    /// The transactions that this entry adds.
    pub segment: Option<Segment>,
    /// The Event Scheduler events that were enabled. A replay disables those that it creates.
    pub enabled_events: Vec<String>,
    /// Why the primary's binary log may have lacked changes at the time.
    pub warning: Option<String>,
    /// Whether the primary had `partial_revokes` on. A replay without it would leave an account the access that was revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial_revokes: bool,
    /// The libraries of the primary's plugins that a replay may need.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub plugins: BTreeSet<String>,
}

/// A transaction. Its time distinguishes it from another one that has had the same GTID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// Its GTID.
    pub gtid: GtidSet,
    /// Its original commit time.
    pub time: Timestamp,
}

/// A binary log file with whole transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Segment {
    /// The file.
    pub data: Blob,
    /// Its size.
    pub bytes: u64,
    /// Its transactions.
    pub gtids: GtidSet,
    /// The highest of their commit times.
    pub latest_time: Timestamp,
    /// Its DDL and large transactions.
    pub notable: Vec<Notable>,
}

/// A DDL statement or a large transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notable {
    /// The transaction.
    pub commit: Commit,
    /// Its size.
    pub bytes: u64,
    /// What it does.
    pub summary: String,
}

/// A base backup. It counts only once this document exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Unique, and ordered by time.
    pub id: String,
    /// No transaction in the backup is later.
    pub time: Timestamp,
    /// The site that was cloned.
    pub donor: String,
    /// The version of the server that last opened the files.
    pub server_version: String,
    /// The options that a server needs to open the files, and to replay DDL as the donor would.
    pub settings: BTreeMap<String, String>,
    /// The offsets of the donor's `SYSTEM` time zone in January and July, in minutes. Replayed DDL depends on that zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone_offsets: Option<[i32; 2]>,
    /// Its `gtid_executed`.
    pub gtid_set: GtidSet,
    /// The latest entry before the clone. The backup has its whole history.
    pub entry_before: u64,
    /// The latest entry after the clone. The backup was part of the history at that point.
    pub entry_after: u64,
    /// The Event Scheduler events that were enabled on the primary.
    pub enabled_events: Vec<String>,
    /// The data directory, as a tar file.
    pub data: Blob,
    /// The size of its files.
    pub bytes: u64,
    /// The libraries of the donor's plugins that the tables or a replay may need.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub plugins: BTreeSet<String>,
    /// The tables whose rows it may lack, as `schema.table`, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub incomplete_tables: BTreeMap<String, String>,
    /// The retention in effect, in days, unless it was the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_days: Option<u16>,
}

impl Manifest {
    /// The tables whose rows the backup may lack, for a message.
    pub fn list_incomplete_tables(&self) -> Option<String> {
        let names = self
            .incomplete_tables
            .iter()
            .map(|(name, reason)| format!("{name} ({reason})"));
        Some(listed(names)).filter(|list| !list.is_empty())
    }
}

/// The last successful verification that began with a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// When it ended.
    pub time: Timestamp,
    /// The transactions that it restored.
    pub gtid_set: GtidSet,
}
