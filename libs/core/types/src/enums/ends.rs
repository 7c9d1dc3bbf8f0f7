//! The valid combinations of reason and outcome.

use super::{Outcome, Reason};

impl Reason {
    /// The possible outcomes of a run that ends for this reason.
    pub const fn outcomes(self) -> &'static [Outcome] {
        use Outcome::{ManualRecoveryRequired, NotStarted, PromotedUnconfirmed, RolledBack, SourceLeftFenced};
        match self {
            Self::InvalidAnnotation
            | Self::AlreadyActive
            | Self::TargetUnhealthy
            | Self::KeyringRotation
            | Self::CooldownActive
            | Self::ConcurrentOperation
            | Self::InvalidFailoverState
            | Self::Canceled
            | Self::UnexpectedActiveSite
            | Self::ManualRecoveryPending
            | Self::AdmissionTimeout => &[NotStarted],
            Self::TargetNotPromotable | Self::DivergentTarget => &[NotStarted, RolledBack, SourceLeftFenced],
            Self::UnknownSite | Self::LegacyRunRefused => &[NotStarted, SourceLeftFenced, PromotedUnconfirmed],
            // The outcome depends on the state that the rollback finds, not on why it began. By then, the other site
            // may have stopped accepting writes, or the source may be writable again.
            Self::AuthorityChanged | Self::ForeignWritable => &[RolledBack, SourceLeftFenced, ManualRecoveryRequired],
            Self::FenceFailed
            | Self::SourceUnfenced
            | Self::LagTimeout
            | Self::InvalidGTID
            | Self::DragonflySyncTimeout
            | Self::DragonflyPromotionFailed
            | Self::TargetChanged
            | Self::PromotionAborted => &[RolledBack, SourceLeftFenced],
            Self::SourceLost | Self::TargetLost | Self::PeerUnreadable => {
                &[RolledBack, SourceLeftFenced, PromotedUnconfirmed]
            }
            Self::PromotionUnconfirmed => &[PromotedUnconfirmed],
            Self::ManagerUnavailable => &[SourceLeftFenced, PromotedUnconfirmed],
            Self::StatusStalled => &[NotStarted, RolledBack, SourceLeftFenced, PromotedUnconfirmed],
            Self::ExecuteFailed => &[ManualRecoveryRequired],
            Self::InternalError => &[
                NotStarted,
                RolledBack,
                SourceLeftFenced,
                PromotedUnconfirmed,
                ManualRecoveryRequired,
            ],
        }
    }
}
