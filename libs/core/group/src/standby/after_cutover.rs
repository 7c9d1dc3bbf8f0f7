//! What the status records about the source of a group that was cut over.

use bloodraven_gtid::GtidSet;
use bloodraven_types::Group;
use bloodraven_types::source::{SourceSpec, SourceState, SourceStatus};
use bloodraven_types::text::counted;

/// The source of a group that was cut over, for as long as the spec names it.
pub fn watched(group: &Group) -> Option<(&SourceSpec, &SourceStatus)> {
    let (spec, status) = group.spec.source.as_ref().zip(group.status.source.as_deref())?;
    (status.state == SourceState::CutOver && !super::is_standby(group)).then_some((spec, status))
}

/// The transactions that the watched source has committed after the cutover.
pub fn late_writes(group: &Group) -> Option<GtidSet> {
    watched(group)?.1.late_gtid.as_ref()?.parse().ok()
}

/// Those transactions, and what to do about them.
pub fn describe_late_writes(group: &Group) -> Option<String> {
    let (late, (source, _)) = late_writes(group).zip(watched(group))?;
    Some(format!(
        "the former source {} has committed {} after the cutover, which the group lacks: {late}. Stop its writes, copy what you \
         need from its binary log, and then remove spec.source",
        source.address(),
        counted(late.count(), "transaction")
    ))
}
