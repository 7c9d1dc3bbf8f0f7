//! Write lease types: which server may accept writes, in which epoch, and for how long.
//!
//! ```text
//! Lease mysql-<group>-writer ─► WriteLease { state: Held | Revoked | Released, holder <site>/<server_uuid>, duration, epoch }
//! ```
//!
//! Durations are measured only on monotonic clocks ([`MonotonicTime`]). The clocks of two machines are never compared.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::binary_logs::BinaryLogReport;
use crate::encryption::NeededKey;
use crate::ids::{ObjectUid, ResourceVersion, ServerUuid, SiteName};
use crate::rejoin::SavedTail;
use crate::released_text;
use crate::time::Timestamp;

/// The Lease's annotation for its [`LeaseState`].
pub const STATE_ANNOTATION: &str = "bloodraven.shipstream.io/write-lease";
/// The Lease's annotation for the site and server that hold it or last held it.
pub const HOLDER_ANNOTATION: &str = "bloodraven.shipstream.io/write-lease-holder";

/// The number of times that the write lease has changed holder or was revoked (`leaseTransitions`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct LeaseEpoch(u64);

/// A time on one process's monotonic clock, measured from an arbitrary start. It is meaningless to any other process,
/// and after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicTime(Duration);

/// How long a renewal lasts, in whole seconds, as recorded in the lease (`leaseDurationSeconds`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct LeaseDuration(u32);

/// The server that may accept writes, identified by UUID rather than address. Written as `<site>/<server_uuid>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HolderIdentity {
    /// The site.
    pub site: SiteName,
    /// The server.
    pub server_uuid: ServerUuid,
}

/// An error parsing a [`HolderIdentity`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid write lease holder (like iad/6b0f3c53-…): {problem}")]
pub struct ParseHolderError {
    text: String,
    problem: &'static str,
}

/// The state of a write lease. The last holder is recorded in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum LeaseState {
    /// The holder may accept writes until its last accepted renewal expires.
    Held,
    /// Revoked by the topology manager in an emergency failover. The former holder's last renewal may not have expired
    /// yet.
    Revoked,
    /// Released by the holder, after it verified that its server is read-only or has exited. No site accepts writes.
    Released,
}

/// One version of the lease, from a read or a conditional write. A read is only a hint. An accepted write is proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteLease {
    /// The Lease's UID.
    pub uid: ObjectUid,
    /// The resource version, which is the precondition of the next write.
    pub version: ResourceVersion,
    /// The lease's state.
    pub state: LeaseState,
    /// The current or last holder.
    pub holder: HolderIdentity,
    /// The duration recorded with the last renewal or the grant. Anything that waits for the lease to expire must use
    /// it.
    pub duration: LeaseDuration,
    /// The epoch.
    pub epoch: LeaseEpoch,
    /// The sites that the holder may ask for promises if it cannot renew: the candidates known at its last renewal.
    /// Absent until the holder renews, or if it runs an older release.
    pub peers: Option<BTreeSet<SiteName>>,
}

/// The contents that a conditional write stores in the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseContent {
    /// The lease's state.
    pub state: LeaseState,
    /// The current or last holder.
    pub holder: HolderIdentity,
    /// The recorded duration.
    pub duration: LeaseDuration,
    /// The epoch.
    pub epoch: LeaseEpoch,
    /// The sites that the holder may ask for promises.
    pub peers: Option<BTreeSet<SiteName>>,
}

/// A candidate's promise to the holder: it has not consented to a newer epoch, and a controller that requests its
/// consent must wait until the promise expires (X-LEASE-02).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promise {
    /// The holder's epoch.
    pub epoch: LeaseEpoch,
    /// The duration of the promise, measured from when the request arrived.
    pub duration: LeaseDuration,
}

/// A candidate's consent to an epoch. The candidate makes no more promises for older epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consented {
    /// The newest epoch consented to: the requested one or a newer one.
    pub epoch: LeaseEpoch,
    /// The remaining time of the last promise for an older epoch. The candidate must not be made writable before it
    /// expires.
    pub promise_runs_for: Duration,
}

/// A promise was refused because its epoch is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a promise was requested for epoch {asked}, but this sidecar has consented to epoch {consented}")]
pub struct RefusedPromise {
    /// The holder's epoch.
    pub asked: LeaseEpoch,
    /// The newest epoch that this sidecar knows.
    pub consented: LeaseEpoch,
}

/// The status that a sidecar reports. About the lease it is only a hint: proof comes from the server's responses and from
/// conditional writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SidecarStatus {
    /// The sidecar's site.
    pub site: SiteName,
    /// The UUID of the sidecar's server, if it has seen one.
    pub server_uuid: Option<ServerUuid>,
    /// Problems that would prevent the sidecar from holding the lease. Empty if the site can be promoted.
    pub problems: Vec<String>,
    /// The earliest expiry time of the certificates that authenticate the sidecar and its clients to each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_end: Option<Timestamp>,
    /// The latest tail that the sidecar has saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_tail: Option<SavedTail>,
    /// The state of the binary logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_logs: Option<BinaryLogReport>,
    /// Present until the server is writable or a replica again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfenced_shutdown: Option<UnfencedShutdown>,
    /// Present if the server's keyring is built from a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed_key: Option<NeededKey>,
    /// Whether the sidecar knows that a group without `spec.durability` is semi-synchronous.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub knows_floor: bool,
    /// If the server has exited: how long ago the latest probe that found no process began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_absent_milliseconds: Option<u64>,
    /// Whether the sidecar keeps its server read-only because the group is a standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

impl SidecarStatus {
    /// Whether the sidecar knows that its group is a standby.
    pub fn keeps_standby(&self) -> bool {
        self.standby
            || self
                .problems
                .iter()
                .any(|problem| problem == released_text::SIDECAR_OF_STANDBY)
    }

    /// Removes the problem by which the sidecar of a standby keeps every controller from promoting its site.
    pub fn ignore_standby(&mut self) {
        self.problems
            .retain(|problem| problem != released_text::SIDECAR_OF_STANDBY);
    }
}

/// A shutdown of a writable semi-sync primary. It confirms the commits that wait for an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnfencedShutdown {
    /// The last transaction in the binary logs, as a GTID set. Absent while the server can still commit, and if the sidecar cannot
    /// read the logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_gtid: Option<String>,
}

/// A request to a sidecar from another sidecar, a controller or an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SidecarRequest {
    /// The holder's sidecar requests a promise.
    Promise {
        /// The holder's epoch.
        epoch: LeaseEpoch,
        /// The requested duration.
        duration: LeaseDuration,
    },
    /// A controller requests consent to an epoch.
    Consent {
        /// The epoch.
        epoch: LeaseEpoch,
    },
    /// An administrator or a controller requests the sidecar's status.
    Status,
}

/// A sidecar's response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "an answer is built once for each request, and never stored"
)]
pub enum SidecarAnswer {
    /// A promise, already persisted to disk.
    Promise(Promise),
    /// Consent, already persisted to disk.
    Consented(Consented),
    /// The sidecar's status.
    Status(SidecarStatus),
    /// The request was refused for the given reason.
    Refused(String),
}

impl LeaseEpoch {
    /// Wraps a number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The next epoch.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for LeaseEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl MonotonicTime {
    /// The time at the given offset from the clock's start.
    pub const fn new(since_start: Duration) -> Self {
        Self(since_start)
    }

    /// The time `span` later.
    pub const fn after(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }

    /// The time `span` earlier, saturating at the clock's start.
    pub const fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(span))
    }

    /// The time elapsed since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl LeaseDuration {
    /// The minimum duration.
    pub const FLOOR: Self = Self(3);

    /// A duration of `seconds`, raised to [`Self::FLOOR`] if necessary.
    pub const fn seconds(seconds: u32) -> Self {
        if seconds < Self::FLOOR.0 {
            Self::FLOOR
        } else {
            Self(seconds)
        }
    }

    /// `duration` rounded down to whole seconds, and raised to [`Self::FLOOR`] if necessary.
    pub fn from_duration(duration: Duration) -> Self {
        Self::seconds(u32::try_from(duration.as_secs()).unwrap_or(u32::MAX))
    }

    /// In whole seconds.
    pub const fn as_seconds(self) -> u32 {
        self.0
    }

    /// The duration itself.
    pub const fn get(self) -> Duration {
        Duration::from_secs(self.0 as u64)
    }

    /// The allowance for clock drift and for the time that a fence takes: 500 ms or 5%, whichever is greater.
    pub fn margin(self) -> Duration {
        (self.get() / 20).max(Duration::from_millis(500))
    }

    /// How long after *sending* an accepted renewal the holder may stay writable before it fences its server.
    pub fn for_holder(self) -> Duration {
        self.get().saturating_sub(self.margin())
    }

    /// How long the topology manager waits for the lease to expire, from the last moment at which a renewal could have
    /// been accepted.
    pub fn for_waiter(self) -> Duration {
        self.get() + self.margin()
    }
}

impl fmt::Display for LeaseDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.0)
    }
}

impl HolderIdentity {
    /// Creates a holder identity.
    pub const fn new(site: SiteName, server_uuid: ServerUuid) -> Self {
        Self { site, server_uuid }
    }
}

impl fmt::Display for HolderIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.site, self.server_uuid)
    }
}

impl FromStr for HolderIdentity {
    type Err = ParseHolderError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let failed = |problem| ParseHolderError {
            text: text.to_owned(),
            problem,
        };
        let (site, server) = text.split_once('/').ok_or_else(|| failed("there is no slash"))?;
        if site.is_empty() {
            return Err(failed("the site is empty"));
        }
        let server_uuid = server
            .parse()
            .map_err(|_| failed("the part after the slash is not a UUID"))?;
        Ok(Self::new(SiteName::from(site), server_uuid))
    }
}

impl Serialize for HolderIdentity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for HolderIdentity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl JsonSchema for HolderIdentity {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "HolderIdentity".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^[^/]+/[0-9a-f-]{36}$" })
    }
}

impl LeaseState {
    /// The value stored in the Lease.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Held => "Held",
            Self::Revoked => "Revoked",
            Self::Released => "Released",
        }
    }
}

impl fmt::Display for LeaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl WriteLease {
    /// Whether the lease allows this server to accept writes.
    pub fn is_held_by(&self, holder: &HolderIdentity) -> bool {
        self.state == LeaseState::Held && self.holder == *holder
    }

    /// The lease's contents, without its UID and version.
    pub fn content(&self) -> LeaseContent {
        LeaseContent {
            state: self.state,
            holder: self.holder.clone(),
            duration: self.duration,
            epoch: self.epoch,
            peers: self.peers.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// X-LEASE-01: the margin is 500 ms or 5%, whichever is greater. It shortens the holder's time and lengthens the
    /// waiter's.
    #[test]
    fn margins() {
        for (seconds, margin) in [(3, 500), (10, 500), (20, 1000), (60, 3000)] {
            let duration = LeaseDuration::seconds(seconds);
            assert_eq!(duration.margin(), Duration::from_millis(margin), "{seconds}");
            assert_eq!(duration.for_holder() + duration.margin(), duration.get());
            assert_eq!(duration.for_waiter() - duration.margin(), duration.get());
        }
        assert_eq!(LeaseDuration::seconds(1), LeaseDuration::FLOOR);
        assert_eq!(
            LeaseDuration::from_duration(Duration::from_millis(10_900)).as_seconds(),
            10
        );
    }

    /// X-LEASE-01: a holder identity round-trips, and an invalid one is rejected with an error that quotes it.
    #[test]
    fn holders_read_back() {
        let text = "iad/6b0f3c53-0000-4000-8000-000000000001";
        let holder: HolderIdentity = text.parse().unwrap();
        assert_eq!(holder.to_string(), text);
        assert_eq!(serde_json::to_value(&holder).unwrap(), text);
        for text in ["", "iad", "iad/", "/6b0f3c53-0000-4000-8000-000000000001", "iad/x"] {
            let error = text.parse::<HolderIdentity>().unwrap_err();
            assert!(error.to_string().contains(&format!("{text:?}")), "{error}");
        }
    }
}
