//! A standby: a group that follows an outside source.
//!
//! ```text
//! source ─► head ─► the other sites
//! ```
//!
//! No site accepts writes, and each has a prefix of the source's history. The head can therefore move without a fence or a
//! lease. For everything but writes it is the primary: it is `status.activeSite`, and the target of `status.lastFailover`.
//!
//! Three things keep the sites read-only, each on its own: the sidecars fence them and refuse to take the lease, the topology
//! manager fences them, and the one procedure that makes a server writable refuses.

pub mod after_cutover;

use bloodraven_types::Group;
use bloodraven_types::annotation::STANDBY;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::source::{SourceSpec, SourceState, SourceStatus};

/// The holder of the claim while `kubectl bloodraven seed` replaces the head's data.
pub const SEED_CLAIM_HOLDER: &str = "seed";

/// The value of the annotation [`STANDBY`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The group follows this generation of its source.
    Following(u32),
    /// This generation has ended.
    CutOver(u32),
}

impl Mark {
    /// The annotation. An invalid one keeps the group read-only.
    fn annotated(group: &Group) -> Option<Self> {
        let (kind, generation) = group.annotation(STANDBY)?.split_once(':').unwrap_or_default();
        Some(match (kind, generation.parse()) {
            ("cut-over", Ok(generation)) => Self::CutOver(generation),
            (_, generation) => Self::Following(generation.unwrap_or_default()),
        })
    }

    /// The annotation or, if someone has removed that, its copy in the status.
    fn of(group: &Group) -> Option<Self> {
        Self::annotated(group).or_else(|| {
            let status = group.status.source.as_deref()?;
            Some(if status.state == SourceState::CutOver {
                Self::CutOver(status.generation)
            } else {
                Self::Following(status.generation)
            })
        })
    }

    /// The mark that the annotation should have, if it has another.
    pub fn due(group: &Group) -> Option<Self> {
        let wanted = generation(group).map(Self::Following).or(Self::of(group));
        wanted.filter(|wanted| Self::annotated(group) != Some(*wanted))
    }
}

impl std::fmt::Display for Mark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Following(generation) => write!(f, "following:{generation}"),
            Self::CutOver(generation) => write!(f, "cut-over:{generation}"),
        }
    }
}

/// The generation that a standby follows, or `None` if the group is no standby.
pub fn generation(group: &Group) -> Option<u32> {
    let wanted = group.spec.source.as_ref().map(|source| source.generation);
    match Mark::of(group) {
        None => wanted,
        Some(Mark::Following(generation)) => wanted.max(Some(generation)),
        Some(Mark::CutOver(ended)) => wanted.filter(|wanted| *wanted > ended),
    }
}

/// The generation with which `spec.source` makes the group a standby, or keeps it one.
pub fn next_generation(group: &Group) -> u32 {
    match (generation(group), Mark::of(group)) {
        (Some(current), _) => current,
        (None, Some(Mark::CutOver(ended) | Mark::Following(ended))) => ended.saturating_add(1),
        (None, None) => 1,
    }
}

/// Whether no site may accept writes.
pub fn is_standby(group: &Group) -> bool {
    generation(group).is_some()
}

/// The source of a standby.
pub fn source_spec(group: &Group) -> Option<&SourceSpec> {
    group.spec.source.as_ref().filter(|_| is_standby(group))
}

/// The status of a standby, once the topology manager has chosen its first head.
pub fn status(group: &Group) -> Option<&SourceStatus> {
    let status = group.status.source.as_deref()?;
    (generation(group) == Some(status.generation) && status.state != SourceState::CutOver).then_some(status)
}

/// Whether `kubectl bloodraven seed` has begun to replace the head's data, and has not completed.
pub fn is_being_seeded(group: &Group) -> bool {
    (group.status.claim.as_ref()).is_some_and(|claim| {
        claim.kind == Some(ClaimKind::Bootstrap) && claim.holder.as_deref() == Some(SEED_CLAIM_HOLDER)
    })
}
