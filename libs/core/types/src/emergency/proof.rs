//! Proof that the old primary has stopped accepting writes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{ServerUuid, SiteName};
use crate::time::ConfigDuration;

/// Proof that the old primary has stopped accepting writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "StopProofFields", into = "StopProofFields")]
#[schemars(with = "StopProofFields")]
pub enum StopProof {
    /// The lease duration plus the margin has elapsed since the last moment at which a renewal could have been
    /// accepted, as measured by a single process.
    LeaseEnded {
        /// A lower bound on the elapsed time.
        waited: ConfigDuration,
    },
    /// The holder released the lease after it found its server read-only or exited.
    LeaseReleased,
    /// A direct probe of the same server shows that it is fenced.
    FenceRead {
        /// The server.
        server_uuid: ServerUuid,
    },
    /// The receivers of enough acknowledging replicas are stopped that the old primary cannot acknowledge any more
    /// commits.
    AckersStopped {
        /// The acknowledging replicas whose receivers are stopped.
        stopped: Vec<SiteName>,
        /// The total number of acknowledging replicas.
        ackers: u32,
        /// How many acknowledgements a commit waits for.
        wait_count: u32,
    },
    /// The write lease is disabled (`spec.writeLease.enabled: false`), so there is no proof.
    LeaseDisabled,
}

/// The serialised form of a proof. All kinds share one set of fields, as a structural schema requires.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "StopProof")]
struct StopProofFields {
    /// The kind of proof.
    kind: StopProofKind,
    /// A lower bound on the time since the lease was last renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    waited: Option<ConfigDuration>,
    /// The server that was verified to be fenced.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    server_uuid: Option<ServerUuid>,
    /// The acknowledging replicas whose receivers are stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stopped: Vec<SiteName>,
    /// The total number of acknowledging replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ackers: Option<u32>,
    /// How many acknowledgements a commit waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wait_count: Option<u32>,
}

/// The kinds of [`StopProof`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
enum StopProofKind {
    /// The lease duration plus the margin has elapsed.
    LeaseEnded,
    /// The holder released the lease.
    LeaseReleased,
    /// A direct probe showed that the server is fenced.
    FenceRead,
    /// The receivers of enough acknowledging replicas are stopped.
    AckersStopped,
    /// There is no write lease.
    LeaseDisabled,
}

/// A proof that lacks a field which its kind requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the proof is missing the field {0}")]
pub struct IncompleteProof(&'static str);

impl From<StopProof> for StopProofFields {
    fn from(proof: StopProof) -> Self {
        let of = |kind| Self {
            kind,
            waited: None,
            server_uuid: None,
            stopped: Vec::new(),
            ackers: None,
            wait_count: None,
        };
        match proof {
            StopProof::LeaseEnded { waited } => Self {
                waited: Some(waited),
                ..of(StopProofKind::LeaseEnded)
            },
            StopProof::LeaseReleased => of(StopProofKind::LeaseReleased),
            StopProof::FenceRead { server_uuid } => Self {
                server_uuid: Some(server_uuid),
                ..of(StopProofKind::FenceRead)
            },
            StopProof::AckersStopped {
                stopped,
                ackers,
                wait_count,
            } => Self {
                stopped,
                ackers: Some(ackers),
                wait_count: Some(wait_count),
                ..of(StopProofKind::AckersStopped)
            },
            StopProof::LeaseDisabled => of(StopProofKind::LeaseDisabled),
        }
    }
}

impl TryFrom<StopProofFields> for StopProof {
    type Error = IncompleteProof;

    fn try_from(fields: StopProofFields) -> Result<Self, IncompleteProof> {
        Ok(match fields.kind {
            StopProofKind::LeaseEnded => Self::LeaseEnded {
                waited: fields.waited.ok_or(IncompleteProof("waited"))?,
            },
            StopProofKind::LeaseReleased => Self::LeaseReleased,
            StopProofKind::FenceRead => Self::FenceRead {
                server_uuid: fields.server_uuid.ok_or(IncompleteProof("serverUUID"))?,
            },
            StopProofKind::AckersStopped => Self::AckersStopped {
                stopped: fields.stopped,
                ackers: fields.ackers.ok_or(IncompleteProof("ackers"))?,
                wait_count: fields.wait_count.ok_or(IncompleteProof("waitCount"))?,
            },
            StopProofKind::LeaseDisabled => Self::LeaseDisabled,
        })
    }
}

impl StopProof {
    /// Whether the proof holds regardless of the promises that other sidecars made to the old primary.
    pub const fn outweighs_promises(&self) -> bool {
        match self {
            Self::LeaseReleased | Self::FenceRead { .. } | Self::AckersStopped { .. } => true,
            Self::LeaseEnded { .. } | Self::LeaseDisabled => false,
        }
    }
}
