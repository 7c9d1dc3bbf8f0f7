//! Tracks when the primary may run alone, and checks that it does not stay alone.

use std::time::{Duration, Instant};

use bloodraven_types::enums::Durability;

use super::Episode;
use crate::soak::oracle::Oracle;
use crate::soak::step::Role;

/// The longest time for which the wait count stays low after repeated stalls.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

impl Episode<'_> {
    /// Whether commits have to wait for a replica even if there is none.
    pub(super) fn has_floor(&self) -> bool {
        self.plan.durability == Some(Durability::SemiSync) && !self.bed.group.latest().is_waived()
    }

    /// Whether the steps in effect can keep every replica from acknowledging.
    pub(super) fn are_all_replicas_hindered(&self) -> anyhow::Result<bool> {
        let primary = self.bed.site(Role::Primary)?;
        let is_hindered = |site: &String| {
            let mut steps = self
                .active
                .iter()
                .filter(|active| active.step.hinders_acknowledgements());
            steps.any(|active| active.site == *site || active.step.role == Role::Primary)
        };
        Ok(self
            .bed
            .sites()
            .iter()
            .filter(|site| **site != primary)
            .all(is_hindered))
    }

    /// Whether the product may refuse to replace the primary, because the status says with reason that it was alone.
    pub(super) fn is_lone_primary_lost(&self) -> bool {
        self.plan.waits_for_replicas()
            && (self.may_be_alone || self.may_wait)
            && self.bed.group.latest().lost_lone_server().is_some()
    }

    /// Call this when the group is healthy. A primary that stayed alone would lose nothing, and pass every other oracle.
    pub(super) async fn check_protection(&mut self) -> anyhow::Result<()> {
        if !self.plan.waits_for_replicas() || self.are_all_replicas_hindered()? {
            return Ok(());
        }
        let (since, limit) = (Instant::now(), MAX_BACKOFF + self.detection_limit());
        loop {
            let (group, primary) = (self.bed.group.latest(), self.bed.site(Role::Primary)?);
            let problem = if !group.is_protected(&primary) {
                format!("{primary} is still alone")
            } else if group.is_waived() {
                "the floor is still waived".to_owned()
            } else {
                self.may_be_alone = false;
                return Ok(());
            };
            if self.poll().await?.now - since > limit {
                let evidence = format!(
                    "{problem} {limit:?} after the group has recovered; status: {}",
                    self.status_line()
                );
                self.record(Err(Oracle::ProtectionReturns.violation(evidence)));
                return Ok(());
            }
        }
    }
}
