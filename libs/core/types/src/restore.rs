//! `status.restore`: the latest restore that has begun to replace the sites' data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, ServerUuid, SiteName};
use crate::time::Timestamp;
use crate::tls::ChannelTls;

/// The replacement of all sites' data. It is recorded before any data is discarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// A server has the restored data only if it has the GTID `<marker>:1`.
    pub marker: ServerUuid,
    /// The epoch of the restore's claim.
    pub epoch: Epoch,
    /// When the replacement began.
    pub start_time: Timestamp,
    /// When the restore released its claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// The sites' own GTIDs that the restore discards. The restored servers count them as purged, so that they are never
    /// assigned again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_gtid: Option<String>,
    /// The replication settings that the replicas get back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub channels: Vec<SavedChannel>,
    /// The sites that are still to be recloned. Until `completionTime`, all sites that could be, best acknowledger first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deferred: Vec<DeferredSite>,
}

/// A site that gets the restored data after writes have resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeferredSite {
    /// The site.
    pub site: SiteName,
    /// The server whose data the restore may discard.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
}

/// The replication settings of a site, which a clone discards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SavedChannel {
    /// The replica.
    pub site: SiteName,
    /// Its `SOURCE_DELAY`.
    pub source_delay_seconds: u64,
    /// Its TLS settings.
    pub tls: ChannelTls,
}

impl Restore {
    /// A replacement that begins now.
    pub fn new(marker: ServerUuid, epoch: Epoch, channels: Vec<SavedChannel>, now: Timestamp) -> Self {
        Self {
            marker,
            epoch,
            start_time: now.whole_seconds(),
            completion_time: None,
            reserved_gtid: None,
            channels,
            deferred: Vec::new(),
        }
    }
}

impl DeferredSite {
    /// This server of the site.
    pub const fn new(site: SiteName, server_uuid: ServerUuid) -> Self {
        Self { site, server_uuid }
    }
}

impl SavedChannel {
    /// The settings of this site.
    pub const fn new(site: SiteName, source_delay_seconds: u64, tls: ChannelTls) -> Self {
        Self {
            site,
            source_delay_seconds,
            tls,
        }
    }
}
