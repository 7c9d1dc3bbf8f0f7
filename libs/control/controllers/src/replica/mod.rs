//! Executes the plans of [`bloodraven_reconcile::replica`], for the topology manager, the promoter and restores.

mod changes;
mod empty_transactions;
mod mandate;
mod pass;
mod reads;

use bloodraven_ports::{GroupStore, Ports};
use bloodraven_reconcile::replica::{
    self, Acknowledger, Commits, Convergence, ConvergenceResult, Desired, FencedSource, Follow, Mandate,
};
use bloodraven_reconcile::standby::record::Followed;
use bloodraven_types::enums::ConvergenceReason;
use bloodraven_types::{Group, RunRef, SiteSpec};

pub(crate) use self::changes::apply;
pub use self::mandate::PassError;
pub(crate) use self::mandate::record;
pub(crate) use self::pass::Pass;
pub(crate) use self::reads::observe;
use crate::common::step_context::StepContext;

/// Checks one replica, and repoints it if that is necessary and safe (PF-TOP-04). Returns `None` if another controller or run
/// holds the claim, or if the primary has changed.
pub async fn converge<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    source: &SiteSpec,
    site: &SiteSpec,
) -> Option<ConvergenceResult> {
    let desired = Desired {
        group,
        site,
        source,
        mandate: Mandate::Unclaimed,
    };
    match Pass::new(ctx, &desired).run(Convergence::default()).await {
        Ok(result) => Some(result),
        Err(PassError::Server(error)) => {
            let reason = if error.is_unresponsive() {
                ConvergenceReason::ProbeFailed
            } else {
                ConvergenceReason::MutationFailed
            };
            Some(ConvergenceResult::pending(reason, error.to_string()))
        }
        Err(PassError::Store(error)) => {
            tracing::debug!(group = %group.key, %error, "cannot read the claim; leaving the replica unchanged");
            None
        }
        Err(PassError::Busy) => None,
    }
}

/// Checks the head of a standby, and connects it to the outside source if that is necessary and safe.
pub(crate) async fn follow_source<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    head: &SiteSpec,
) -> Result<Followed, PassError> {
    let desired = Desired {
        group,
        site: head,
        source: head,
        mandate: Mandate::Head,
    };
    Pass::new(ctx, &desired).run(Follow::default()).await
}

/// Repoints replicas to the primary that this run has just promoted. Failures are left to the topology manager.
pub async fn repoint_replicas<P: Ports>(ctx: &StepContext<P>, about: &RunRef) {
    let Ok(group) = ctx.store.get(&about.group).await else {
        return;
    };
    let sites = replica::sites_to_repoint(&group, about);
    let mut attempts = Vec::new();
    for desired in &sites {
        attempts.push(async move {
            if !matches!(Pass::new(ctx, desired).run(FencedSource).await, Ok(true))
                && let Err(error) = Pass::new(ctx, desired).run(Convergence::default()).await
            {
                tracing::debug!(site = %desired.name(), %error, "could not repoint a replica to the new primary yet");
            }
        });
    }
    futures::future::join_all(attempts).await;
}

/// Reconciles one site's semi-sync settings with the spec. Returns the problem that keeps the site from meeting it, if any.
///
/// # Errors
/// When the site's state cannot be determined or changed at the moment.
pub async fn reconcile_semi_sync<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    source: &SiteSpec,
    site: &SiteSpec,
) -> Result<Option<String>, PassError> {
    let desired = Desired {
        group,
        site,
        source,
        mandate: Mandate::SemiSync,
    };
    if site.name == source.name {
        Pass::new(ctx, &desired).run(Commits::default()).await
    } else {
        Pass::new(ctx, &desired).run(Acknowledger::default()).await
    }
}

/// Lists a server that would acknowledge as soon as it is attached. After an error it must not be attached yet.
pub(crate) async fn list_before_attaching<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    source: &SiteSpec,
    site: &SiteSpec,
) -> Result<(), PassError> {
    let desired = Desired {
        group,
        site,
        source,
        mandate: Mandate::SemiSync,
    };
    Pass::new(ctx, &desired)
        .run(Acknowledger::BEFORE_ATTACHING)
        .await
        .map(drop)
}
