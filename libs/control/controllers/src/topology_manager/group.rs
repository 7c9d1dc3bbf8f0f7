//! Starts one group's tasks.

use std::sync::Arc;

use bloodraven_health::detection::PrimaryState;
use bloodraven_ports::{Bus, Ports, Sidecars};
use bloodraven_types::Group;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};

pub use super::context::{GroupContext, PresenceResponder};
use super::observe::log_monitor::LogMonitor;
use super::observe::observations::ObservationWriter;
use super::observe::topology::Topology;
use super::observe::{readiness, sidecars};
use super::repair::maintenance::Maintenance;
use super::repair::repairer::Repairer;
use super::repair::standby::Standby;
use super::repair::{reader_locks, stopped_members};
use super::report::Reporter;
use super::routine::{ProbeSignal, ServerChanges};
use super::site::{Site, UPDATE_QUEUE_CAPACITY};
use super::steps::Generation;

/// A task and its name.
pub type Task = (String, BoxFuture<'static, ()>);

/// Creates the tasks that manage one group, each with its own loop. They stop when the token is cancelled or the
/// group's sender is dropped. `watch` gives each task a receiver for the group, and `seen` receives every change in the
/// primary's observed state.
pub fn create_tasks<P: Ports, B: Bus, K: Sidecars, R: PresenceResponder>(
    context: GroupContext<P, B, K>,
    mut watch: impl FnMut() -> watch::Receiver<Arc<Group>>,
    generation: Generation,
    presence: BoxFuture<'static, Option<R>>,
    seen: watch::Sender<PrimaryState>,
) -> Vec<Task> {
    let (sender, news) = mpsc::channel(UPDATE_QUEUE_CAPACITY);
    let own = watch();
    let first = own.borrow().clone();
    let key = first.key.clone();
    let mut tasks: Vec<Task> = Vec::new();
    let GroupContext {
        ctx,
        report,
        cancel,
        pace,
        ..
    } = &context;
    let changes = ServerChanges::default();
    for site in &first.spec.sites {
        let mut on = || Site {
            ctx: ctx.clone(),
            site: site.clone(),
            group: watch(),
            updates: sender.clone(),
            report: Reporter::clone(report),
            pace: pace.clone(),
            changes: changes.clone(),
            cancel: cancel.clone(),
        };
        // One channel per task: a channel wakes several receivers in random order, and the simulation has to be
        // reproducible.
        let [(answered, answers), (inspected, to_inspect)] = [ProbeSignal::default(); 2].map(watch::channel);
        let wake = context.latest_probes.subscribe_prober(&key, &site.name);
        tasks.push((
            format!("inspector {key} {}", site.name),
            on().run_inspections(to_inspect).boxed(),
        ));
        let follows = on().run_convergence(answers, generation.clone()).boxed();
        tasks.push((format!("follower {key} {}", site.name), follows));
        tasks.push((
            format!("prober {key} {}", site.name),
            on().run_probes([answered, inspected], wake, seen.subscribe(), generation.clone())
                .boxed(),
        ));
    }
    let maintenance = Maintenance {
        ctx: ctx.clone(),
        report: Reporter::clone(report),
        owner: context.owner.clone(),
    };
    let reclones = maintenance.clone().run_reclones(watch(), cancel.clone()).boxed();
    tasks.push((format!("reclones {key}"), reclones));
    tasks.push((
        format!("events {key}"),
        maintenance
            .run_event_reconciler(watch(), pace.clone(), cancel.clone())
            .boxed(),
    ));
    let locks = reader_locks::watch_promotions(ctx.clone(), watch(), cancel.clone());
    tasks.push((format!("locks {key}"), locks.boxed()));
    let logs = LogMonitor::new(Reporter::clone(report));
    let log_reports = logs.subscribe();
    let asked = sidecars::poll_sidecars(
        ctx.clone(),
        context.sidecars.clone(),
        watch(),
        sender.downgrade(),
        logs,
        pace.clone(),
        cancel.clone(),
    );
    tasks.push((format!("sidecars {key}"), asked.boxed()));
    let stopped =
        stopped_members::remove_stopped_members(ctx.clone(), context.sidecars.clone(), watch(), cancel.clone());
    tasks.push((format!("members {key}"), stopped.boxed()));
    let standby = Standby::new(ctx.clone(), context.sidecars.clone(), context.owner.clone());
    tasks.push((format!("standby {key}"), standby.run(watch(), cancel.clone()).boxed()));
    let repairer = Repairer {
        ctx: ctx.clone(),
        sidecars: context.sidecars.clone(),
        report: Reporter::clone(report),
        generation,
        owner: context.owner.clone(),
    };
    let repairs = repairer.run(watch(), seen.subscribe(), cancel.clone()).boxed();
    tasks.push((format!("repairs {key}"), repairs));
    let (updates, observed) = watch::channel(None);
    let observations = ObservationWriter::new(ctx.clone(), watch(), pace.clone()).with_log_reports(log_reports);
    tasks.push((
        format!("observations {key}"),
        observations.run(observed, cancel.clone()).boxed(),
    ));
    let (ctx, pace, cancel) = (ctx.clone(), pace.clone(), cancel.clone());
    let topology = Topology::new(context, own, &first, seen, updates);
    let forecasts = readiness::write_forecasts(ctx, watch(), topology.forecasts.subscribe(), pace, cancel.clone());
    tasks.push((format!("readiness {key}"), forecasts.boxed()));
    tasks.push((format!("topology {key}"), topology.run(news, presence, cancel).boxed()));
    tasks
}
