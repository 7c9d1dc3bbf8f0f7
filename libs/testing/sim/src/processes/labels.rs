//! The publisher's production loops outside of runs, which reconcile labels, DNS and taints with the object.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_controllers::publisher::Kind;
use bloodraven_ports::{NodeTaints, PublicationError, TaintOutcome};
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::FutureExt;

use super::context::ProcessContext;
use super::groups::{manage_group, watch_events};
use crate::bus::Inbox;
use crate::publication::SimPublication;

/// The simulation has no nodes, so there is nothing to taint.
impl NodeTaints for SimPublication {
    async fn set_taints(&self, _: &Group, _: Option<&BTreeMap<SiteName, bool>>) -> TaintOutcome {
        TaintOutcome::default()
    }

    async fn clear_taints(&self, _: &GroupKey) -> TaintOutcome {
        TaintOutcome::default()
    }

    async fn list_groups_with_taints(&self) -> Result<BTreeSet<GroupKey>, PublicationError> {
        Ok(BTreeSet::new())
    }
}

/// Runs the process until it exits.
pub(super) async fn run(role: ProcessContext, inbox: Inbox) {
    let world = role.world;
    manage_group(
        watch_events(&world, inbox),
        |_, _| true,
        |feed| {
            let follow = |kind| {
                world
                    .publisher()
                    .keep_in_sync(kind, feed.subscribe(), feed.pace())
                    .boxed()
            };
            Kind::ALL.map(follow).into()
        },
    )
    .await;
}
