//! Checks that acknowledged writes have a second copy, or that the group has chosen to do without one.

use bloodraven_group::fitness::{self};
use bloodraven_group::{durability, primary};
use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, ProblemCode, kubectl, plugin};

use crate::finding::Finding;

/// Reports unlimited loss, a waiver, and the sites on which semi-synchronous replication falls short of the spec.
pub(crate) fn check_durability(group: &Group) -> Vec<Finding> {
    let sites = group.status.sites.iter().filter_map(|status| check_site(group, status));
    sites
        .chain(check_loss_limit(group))
        .chain(check_waiver(group))
        .collect()
}

fn check_loss_limit(group: &Group) -> Option<Finding> {
    durability::has_unlimited_loss(group).then(|| {
        let detail = "spec.durability is Async without spec.replication.maxDataLossSeconds, so an emergency failover may lose \
                      any number of acknowledged writes";
        let (key, patch) = (&group.key, r#"{"spec":{"durability":null}}"#);
        let fix = format!(
            "to lose none, upgrade the sidecars, delete spec.durability from the group's Helm values or manifest, and run: {}; to \
             accept a loss, set its limit in spec.replication.maxDataLossSeconds (k8s/runbook.md#mysqlasyncwithoutlosslimit)",
            kubectl!(key.namespace, "patch", "mysqlfailovergroup", key.name, "--type", "merge", "--patch", patch)
        );
        Finding::warning(detail).with_fix(fix)
    })
}

fn check_waiver(group: &Group) -> Option<Finding> {
    let value = group.annotation(WAIVE_MIN_WAIT_COUNT)?;
    let floor = group.spec.min_wait_count();
    let problem = if !durability::is_waived(group) {
        format!("has no effect, because its value is {value:?} instead of \"true\"")
    } else if floor == 0 {
        "is set but not used: the group has no floor".to_owned()
    } else if durability::primary_count(group) >= Some(floor) {
        format!("is set but not used: the floor of {floor} is met, but would not hold if a replica failed now")
    } else {
        let detail = format!("the floor of {floor} is waived until enough replicas have caught up");
        return Some(Finding::note(detail));
    };
    let fix = kubectl!(
        group.key.namespace,
        "annotate",
        "mysqlfailovergroup",
        group.key.name,
        format!("{WAIVE_MIN_WAIT_COUNT}-")
    );
    Some(Finding::warning(format!("the annotation {WAIVE_MIN_WAIT_COUNT} {problem}")).with_fix(fix))
}

fn check_site(group: &Group, status: &SiteStatus) -> Option<Finding> {
    let (site, problem) = (status.name.as_str().into(), status.semi_sync_problem.as_deref());
    let explain = plugin!(group.key, "explain");
    let finding = match durability::primary_count(group).filter(|_| primary::published(group) == Some(&site)) {
        Some(0) => report_lone_primary(group, problem),
        Some(count) if count < group.spec.semi_sync.wait_count && count >= durability::floor(group) => {
            Finding::warning(problem?).with_fix(format!("repair the other replicas: {explain}"))
        }
        Some(_) => Finding::error(problem?).with_fix(format!("repair the replicas: {explain}")),
        None => Finding::error(format!("semi-synchronous replication is not in effect: {}", problem?))
            .with_fix(install_plugins(group)),
    };
    Some(finding.at_site(&site))
}

/// The primary's own `problem` names an unknown semi-sync client or an old sidecar. A replica's plugin is not part of it.
fn report_lone_primary(group: &Group, problem: Option<&str>) -> Finding {
    let sites = group.status.sites.iter();
    let lacking = sites.filter(|site| fitness::has_problem(&site.problems, ProblemCode::SemiSyncPluginMissing));
    let lacking: Vec<&str> = lacking.map(|site| site.name.as_str()).collect();
    let (cause, fix) = if lacking.is_empty() {
        let fix = format!(
            "remove that cause, or repair the replicas: {} (k8s/runbook.md#mysqlprimaryalone)",
            plugin!(group.key, "explain")
        );
        (
            problem
                .unwrap_or("no replica is known to acknowledge its commits")
                .to_owned(),
            fix,
        )
    } else {
        (
            format!("a semi-sync plugin is not loaded on {}", lacking.join(", ")),
            install_plugins(group),
        )
    };
    Finding::error(format!(
        "an emergency failover would wait for this site, whose commits wait for no replica: {cause}"
    ))
    .with_fix(fix)
}

fn install_plugins(group: &Group) -> String {
    format!(
        "{}, which loads the plugins; the controllers configure the rest once a replica is connected",
        plugin!(group.key, "prepare")
    )
}
