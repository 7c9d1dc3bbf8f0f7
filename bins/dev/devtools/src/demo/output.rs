//! The demo's console output.

use std::path::Path;

use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Drill, Stack, Timeline};

use super::outcome::{Outages, Outcome, RunOutcome};

/// Prints a section heading.
pub(crate) fn print_heading(text: &str) {
    println!("\n== {text} ==");
}

/// Prints a run's phases with the time since the request, and its write outage.
pub(crate) fn run(run: &RunOutcome, timeline: &Timeline) {
    let reason = run
        .reason
        .as_ref()
        .map(|reason| format!(": {reason}"))
        .unwrap_or_default();
    println!(
        "run {} from {} to {}: {}{reason}",
        run.run_id, run.source, run.target, run.outcome
    );
    let Some(first) = timeline.phases.first() else { return };
    let mut rest = timeline.phases.iter().skip(1);
    for phase in &timeline.phases {
        let since = phase.at.since(first.at).as_millis();
        let lasted = rest
            .next()
            .map(|next| format!("for {:>5} ms", next.at.since(phase.at).as_millis()));
        let at = phase.at.to_precise_string();
        let phase = phase.phase.as_str();
        let line = format!("  {at}  +{since:>5} ms  {phase:<24}{}", lasted.unwrap_or_default());
        println!("{}", line.trim_end());
    }
    println!("  no write was acknowledged for {:.1} ms", run.write_outage_ms);
}

/// Prints the ledger's verdict and the write outages of all runs.
pub(crate) fn print_verdict(outcome: &Outcome, report: &Report) {
    print_heading("the ledger's verdict");
    println!("{report}");
    if let Some(cache) = &outcome.cache {
        println!(
            "{}: {} sessions in the cache, {} lost; cache writes failed for {:.0} ms in total; the cache added at most {:.0} ms to an outage",
            cache.engine, cache.keys_after, cache.lost, cache.client_errors_ms, cache.added_outage_ms
        );
    }
    if let Some(Outages {
        median,
        ninetieth,
        longest,
    }) = outcome.outages()
    {
        let count = outcome.runs.len();
        println!("write outage of {count} runs: median {median:.1} ms, p90 {ninetieth:.1} ms, longest {longest:.1} ms");
        if let Some(added) = outcome.median_cache_overhead_ms() {
            println!("the cache added a median of {added:.0} ms; use --without-cache to exclude it");
        }
    }
    if let Some(emergency) = &outcome.emergency {
        let Drill {
            source,
            target,
            outage_ms,
            ..
        } = emergency;
        println!("write outage of the emergency failover from {source} to {target}: {outage_ms:.1} ms");
    }
}

/// Prints the connection details of the servers that keep running.
pub(crate) fn print_connection_details(stack: &Stack, programs: &Path) -> anyhow::Result<()> {
    print_heading("everything stays up until Ctrl-C");
    let (kubeconfig, plugin) = (stack.lab().kubeconfig("admin")?, programs.join("kubectl-bloodraven"));
    println!("export KUBECONFIG={}", kubeconfig.display());
    println!(
        "web console: {} ui --kubeconfig {}",
        plugin.display(),
        kubeconfig.display()
    );
    println!("primary's Service: {}", stack.service());
    for node in stack.lab().sites() {
        println!("{}: {}", node.site, node.address());
    }
    for url in stack.lab().nats_urls() {
        println!("bus: {url}");
    }
    Ok(())
}
