//! Checks a group using the API server's objects: its spec and status, pods, the DNS record and certificates.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::enums::{Check, ConvergenceReason, Severity as Weight, SiteRole};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{HELD_CONDITION, SiteSpec, SiteStatus};
use bloodraven_types::preflight::{self};
use bloodraven_types::runbook::Section;
use bloodraven_types::{Group, SiteName, SiteState, Timestamp, command_line, kubectl, plugin};

use crate::external_dns::check_sources;
use crate::facts::Server;
use crate::finding::{Finding, Severity};
use crate::objects::Objects;
use crate::taints::check_tolerations;
use crate::variables::option_file_fix;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A certificate is reported within this time of its expiry.
const CERTIFICATE_WARNING_WINDOW: Duration = Duration::from_secs(14 * 24 * 3600);
/// The maximum tolerated clock difference between two servers.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

/// Finds every unmet failover prerequisite in the group and its objects.
pub fn check_group(group: &Group, objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let name = &group.key.name;
    let mut found: Vec<Finding> = group
        .problems
        .iter()
        .map(|problem| {
            Finding::error(problem.to_string()).with_fix(kubectl!(
                group.key.namespace,
                "edit",
                "mysqlfailovergroup",
                name
            ))
        })
        .collect();
    found.extend(check_automation_hold(group));
    for status in &group.status.sites {
        found.extend(check_site(group, status, now));
    }
    found.extend(crate::durability::check_durability(group));
    found.extend(check_fitness(group, objects));
    found.extend(crate::backups::check_backups(group, now));
    found.extend(crate::encryption::check_keys(group));
    found.extend(check_pods(group, objects));
    found.extend(crate::caches::check_caches(group, objects));
    found.extend(check_tolerations(group, &objects.tolerations));
    found.extend(check_dns(group, objects));
    found.extend(objects.external_dns.as_deref().and_then(check_sources));
    found.extend(check_rfc2136_record(group, objects));
    for (secret, entry) in &objects.missing_secrets {
        let detail = format!("the group references a Secret or key that does not exist: {secret} ({entry})");
        let fix = format!(
            "{}; if the Secret exists: {}",
            kubectl!(
                group.key.namespace,
                "create",
                "secret",
                "generic",
                secret,
                format!("--from-file={entry}=FILE")
            ),
            kubectl!(group.key.namespace, "edit", "secret", secret)
        );
        found.push(Finding::error(detail).with_fix(fix));
    }
    if objects.dry_run_timed_out {
        let detail = "no topology manager is responding for this group, so failover is unavailable";
        let inspect = objects.list_command("pods,leases");
        let fix = format!("check that the controllers are running and can reach NATS and the API server: {inspect}");
        found.push(Finding::error(detail).with_fix(fix));
    }
    let answer = objects.dry_run.iter().flat_map(|answer| &answer.findings);
    found.extend(answer.filter_map(|finding| from_dry_run(finding, group, objects)));
    let insecure = objects.dry_run.iter().flat_map(|answer| &answer.security_warnings);
    found.extend(insecure.map(|warning| {
        Finding::warning(warning).with_fix("see k8s/docs/2-set-up/security.md#hardening-an-installation")
    }));
    found.extend(objects.skipped.iter().map(Finding::skipped));
    found
}

fn check_automation_hold(group: &Group) -> Option<Finding> {
    let by_condition = group
        .condition(HELD_CONDITION)
        .is_some_and(|condition| condition.status == "True");
    (group.status.planned_failover_hold.is_some() || by_condition).then(|| {
        let fix = plugin!(group.key, "explain");
        Finding::error("an automation hold is in effect, so failover is suspended").with_fix(fix)
    })
}

fn check_site(group: &Group, status: &SiteStatus, now: Timestamp) -> Vec<Finding> {
    let site = SiteName::new(&status.name);
    let mut found = Vec::new();
    let suffix = status
        .message
        .as_ref()
        .map_or_else(String::new, |message| format!(": {message}"));
    let without_answer = |fix: String| {
        let detail = format!("the controllers report the server as {}{suffix}", status.state);
        Finding::error(detail).at_site(&site).with_fix(fix)
    };
    match status.state {
        SiteState::Unreachable => found.push(without_answer(format!(
            "unless the message names another cause, check that the server is running ({}) and accepts the controllers' \
             account ({})",
            kubectl!(group.key.namespace, "get", "pods"),
            plugin!(group.key, "prepare")
        ))),
        SiteState::Saturated => found.push(without_answer(
            "find the clients with SHOW PROCESSLIST, or raise the limit with SET PERSIST max_connections = …"
                .to_owned(),
        )),
        SiteState::Unknown | SiteState::Writable | SiteState::ReadOnly => {
            if let Some(message) = &status.message {
                let fix = plugin!(group.key, "explain");
                let to_finding = if is_stopped_candidate(group, status) {
                    Finding::error
                } else {
                    Finding::warning
                };
                found.push(
                    to_finding(format!("the controllers report: {message}"))
                        .at_site(&site)
                        .with_fix(fix),
                );
            }
        }
    }
    if let Some(problem) = &status.sidecar_problem {
        found.push(Finding::error(problem).at_site(&site).with_fix(sidecar_fix(group)));
    }
    if let Some(end) = status.sidecar_certificate_end {
        let fix = format!(
            "{}, if prepare issued the certificate; otherwise see {}",
            plugin!(group.key, "prepare"),
            Section::CertificateEnds.link()
        );
        let finding = check_certificate_expiry("the sidecar's or the controllers' certificate", end, now);
        found.extend(finding.map(|finding| finding.at_site(&site).with_fix(fix)));
    }
    found
}

/// Reports the fitness problems that the dry run did not. The dry run checks only one target, so another candidate's
/// problem is rated here as a failover to that site would rate it.
fn check_fitness(group: &Group, objects: &Objects) -> Vec<Finding> {
    let named = |site: &SiteName, code: &str| {
        let mut findings = objects.dry_run.iter().flat_map(|answer| &answer.findings);
        findings.any(|finding| finding.site.as_ref() == Some(site) && finding.code.as_deref() == Some(code))
    };
    let mut found = Vec::new();
    for status in &group.status.sites {
        let Some(site) = group.site(&SiteName::new(&status.name)) else {
            continue;
        };
        let is_primary = group.status.active_site.as_ref() == Some(&site.name);
        for problem in status
            .problems
            .iter()
            .filter(|problem| !named(&site.name, problem.code.as_str()))
        {
            let job = if is_primary { SiteJob::Source } else { SiteJob::Target };
            let severity = match site.role {
                SiteRole::ReadOnly => Severity::Note,
                SiteRole::PrimaryCandidate if problem.prevents(job) => Severity::Error,
                SiteRole::PrimaryCandidate | SiteRole::DisasterRecovery => Severity::Warning,
            };
            found.push(Finding::of_problem(severity, problem.code.as_str(), &problem.message).at_site(&site.name));
        }
    }
    found
}

/// Whether the site is a candidate that cannot be promoted until an administrator repairs its replication.
fn is_stopped_candidate(group: &Group, status: &SiteStatus) -> bool {
    let site = group.site(&SiteName::new(&status.name));
    let has_stopped = status.source_convergence_reason.is_some_and(|reason| match reason {
        ConvergenceReason::MutationFailed
        | ConvergenceReason::GTIDDiverged
        | ConvergenceReason::TransactionsPurged
        | ConvergenceReason::RecloneFailed => true,
        ConvergenceReason::DirectSource
        | ConvergenceReason::SourceMismatch
        | ConvergenceReason::ProbeFailed
        | ConvergenceReason::Recloning => false,
    });
    has_stopped && site.is_some_and(|site| site.role == SiteRole::PrimaryCandidate)
}

fn sidecar_fix(group: &Group) -> String {
    format!(
        "check that the sidecar is running ({}); {} creates its account, guard and certificate; see {}",
        kubectl!(group.key.namespace, "get", "pods"),
        plugin!(group.key, "prepare"),
        Section::SidecarNotReady.link()
    )
}

/// Whether a certificate has expired or is about to.
pub fn expires_soon(end: Timestamp, now: Timestamp) -> bool {
    end.since(now) < CERTIFICATE_WARNING_WINDOW
}

/// The finding for a certificate that has expired or is about to. The caller adds the fix.
fn check_certificate_expiry(whose: &str, end: Timestamp, now: Timestamp) -> Option<Finding> {
    if end <= now {
        return Some(Finding::error(format!("{whose} expired at {end}")));
    }
    let days = end.since(now).as_secs() / DAY.as_secs();
    expires_soon(end, now).then(|| Finding::warning(format!("{whose} expires in {days} days, at {end}")))
}

fn check_pods(group: &Group, objects: &Objects) -> Vec<Finding> {
    let Some(pods) = &objects.pods else { return Vec::new() };
    let of = |site: &SiteName| pods.get(site).copied().unwrap_or_default();
    let sites = &group.spec.sites;
    if sites.iter().all(|site| of(&site.name).count == 0) {
        let detail = "no site has pods in this namespace, so no role labels are set and no Service follows the primary";
        let command = sites.first().map(|site| label_command(group, site)).unwrap_or_default();
        let fix = format!(
            "ignore this if the servers run elsewhere; otherwise label each site's pod, for example: {command}"
        );
        return vec![Finding::note(detail).with_fix(fix)];
    }
    let mut found = Vec::new();
    for site in sites {
        let seen = of(&site.name);
        if seen.count == 0 {
            let command = label_command(group, site);
            let detail = "no pod has the site's labels, so its Service would have no endpoints after a failover";
            let fix = format!("add the labels to the pod template, and until then: {command}");
            found.push(Finding::error(detail).at_site(&site.name).with_fix(fix));
        } else if group.status.active_site.as_ref() == Some(&site.name) && seen.primary == 0 {
            let detail = "this site is the primary, but no pod has the label shipstream.io/role=primary, so the -primary \
                 Service has no endpoints";
            let inspect = objects.list_command("pods");
            let fix = format!("check that bloodraven-publisher is running: {inspect}");
            found.push(Finding::error(detail).at_site(&site.name).with_fix(fix));
        }
    }
    found
}

/// The command that gives a pod the labels of a site.
fn label_command(group: &Group, site: &SiteSpec) -> String {
    let selector = site.pod_selector.iter().map(|(key, value)| format!("{key}={value}"));
    let mut labels: Vec<String> = selector.collect();
    if labels.is_empty() {
        labels = vec![
            "app.kubernetes.io/name=mysql".to_owned(),
            format!("app.kubernetes.io/instance={}", group.key.name),
            format!("shipstream.io/site={}", site.name),
        ];
    }
    let words = ["label", "pod", "POD"].map(str::to_owned).into_iter().chain(labels);
    command_line::build(&group.key.namespace, words)
}

fn check_dns(group: &Group, objects: &Objects) -> Option<Finding> {
    let spec = group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_none())?;
    let active = group
        .status
        .active_site
        .as_ref()
        .and_then(|active| group.site(active))?;
    let name = format!("bloodraven-{}", group.key.name);
    let (hostname, object) = (&spec.hostname, format!("dnsendpoint {name}"));
    let fix = format!(
        "check that bloodraven-publisher is running, then: {}",
        kubectl!(group.key.namespace, "get", "dnsendpoint", name, "-o", "yaml")
    );
    match objects.dns.as_ref()? {
        None => Some(
            Finding::error(format!(
                "{object} does not exist, so {hostname} does not follow the primary"
            ))
            .with_fix(fix),
        ),
        Some(targets) if active.lb_ip.as_ref().is_some_and(|address| !targets.contains(address)) => {
            let detail = format!(
                "{object} points {hostname} to {}, which is not the primary's lbIP",
                targets.join(", ")
            );
            Some(Finding::error(detail).with_fix(fix))
        }
        Some(_) => None,
    }
}

/// Checks a record that the controllers update at a name server (RFC 2136). Only that server is authoritative; this
/// checks the view of a client on this machine.
fn check_rfc2136_record(group: &Group, objects: &Objects) -> Option<Finding> {
    let hostname = &group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_some())?.hostname;
    let active = group.status.active_site.as_ref().and_then(|active| group.site(active));
    let wanted = active?.lb_ip.as_ref()?;
    match objects.resolved.as_ref()? {
        Err(error) => Some(Finding::skipped(format!(
            "whether {hostname} follows the primary, because this machine cannot resolve it ({error})"
        ))),
        Ok(found) if wanted.parse().is_ok_and(|wanted| !found.contains(&wanted)) => {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            let detail = format!(
                "{hostname} resolves on this machine to {}, which is not the primary's lbIP {wanted}",
                found.join(", ")
            );
            let inspect = objects.list_command("pods");
            let fix = format!(
                "wait for the record's TTL; then check that bloodraven-publisher is running, and read its log: \
                     {inspect}"
            );
            Some(Finding::warning(detail).with_fix(fix))
        }
        Ok(_) => None,
    }
}

/// Converts a dry-run finding. Transient blockers are omitted; `promote --dry-run` reports them.
fn from_dry_run(finding: &preflight::Finding, group: &Group, objects: &Objects) -> Option<Finding> {
    if let (Some(code), Some(site)) = (&finding.code, &finding.site) {
        // The assessment's message includes the fix.
        let severity = if finding.severity == Weight::Blocks {
            Severity::Error
        } else {
            Severity::Warning
        };
        return Some(Finding::of_problem(severity, code, &finding.detail).at_site(site));
    }
    let fix = match finding.check {
        Check::PrivilegeMissing | Check::ReplicationLoginFails => {
            format!(
                "{}, with the passwords that the controllers have",
                plugin!(group.key, "prepare")
            )
        }
        Check::ApiRightMissing => {
            "helm upgrade, or without Helm: kubectl apply -f k8s/rbac; k8s/optional has the roles for Secrets and nodes"
                .to_owned()
        }
        Check::ProgramSilent => {
            let inspect = objects.list_command("pods");
            format!("check that the controller is running and can reach NATS and the API server: {inspect}")
        }
        Check::BinaryLogUnusable => option_file_fix("log_bin and log_replica_updates = ON"),
        Check::EventsDisabled => format!(
            "{}, which grants missing privileges; if the scheduler is OFF: SET PERSIST event_scheduler = ON",
            plugin!(group.key, "prepare")
        ),
        Check::FollowersNeedReclone => {
            let site = finding.site.as_ref().map_or("SITE", SiteName::as_str);
            plugin!(group.key, "reclone", site, "--cold")
        }
        // The finding has no field that says which data is hidden, so the fix covers both causes.
        Check::NotVisible => format!(
            "for a missing privilege: {}; for locks that cannot be seen, {}",
            plugin!(group.key, "prepare"),
            option_file_fix(
                "performance_schema = ON and performance_schema_instrument = 'wait/lock/metadata/sql/mdl=ON'"
            )
        ),
        // A claim failure at one site is caused by its sidecar or its guard. Skip it if the status already reports
        // that.
        Check::Claim
            if finding
                .site
                .as_ref()
                .is_some_and(|site| !has_sidecar_problem(group, site)) =>
        {
            sidecar_fix(group)
        }
        Check::Request
        | Check::Claim
        | Check::TargetLagging
        | Check::FenceWouldBlock
        | Check::FenceBlockedSemiSync
        | Check::BackupLockHeld
        | Check::TableLockHeld
        | Check::LongTransaction
        | Check::PreparedTransactions
        | Check::SemiSyncAckMissing => return None,
    };
    let rated = match (finding.severity, finding.check) {
        (_, Check::NotVisible) => Finding::note(&finding.detail),
        (Weight::Blocks, _) => Finding::error(&finding.detail),
        (Weight::Warns, _) => Finding::warning(&finding.detail),
    };
    let rated = rated.with_fix(fix);
    Some(match &finding.site {
        Some(site) => rated.at_site(site),
        None => rated,
    })
}

fn has_sidecar_problem(group: &Group, site: &SiteName) -> bool {
    let mut sites = group.status.sites.iter();
    sites.any(|status| status.name == site.as_str() && status.sidecar_problem.is_some())
}

/// Reports servers whose clocks differ by more than a few seconds: one clock is wrong, and their logs cannot be
/// correlated. `clocks` are microseconds since any common instant.
pub fn check_clock_skew(clocks: &BTreeMap<SiteName, i64>) -> Option<Finding> {
    let (first, earliest) = clocks.iter().min_by_key(|(_, clock)| **clock)?;
    let (last, latest) = clocks.iter().max_by_key(|(_, clock)| **clock)?;
    let apart = Duration::from_micros(latest.saturating_sub(*earliest).unsigned_abs());
    (apart > MAX_CLOCK_SKEW).then(|| {
        let detail = format!("the clocks of {first} and {last} are {} s apart", apart.as_secs());
        Finding::warning(detail).with_fix("check that NTP is running on both hosts: timedatectl timesync-status")
    })
}

/// Reports server TLS certificates that have expired or are about to.
pub fn check_server_certificates(servers: &BTreeMap<SiteName, Server>, now: Timestamp) -> Vec<Finding> {
    let ends = servers
        .iter()
        .filter_map(|(site, server)| Some((site, parse_expiry(server.certificate_end.as_deref()?)?)));
    let found = ends.filter_map(|(site, end)| {
        let finding = check_certificate_expiry("the server's TLS certificate", end, now)?;
        let fix = "replace the certificate files (SELECT @@ssl_cert, @@ssl_key), then ALTER INSTANCE RELOAD TLS";
        Some(finding.at_site(site).with_fix(fix))
    });
    found.collect()
}

/// Parses a time such as `Dec 20 16:33:13 2036 GMT`.
fn parse_expiry(text: &str) -> Option<Timestamp> {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let words: Vec<&str> = text.split_whitespace().collect();
    let [month, day, time, year, ..] = words.as_slice() else {
        return None;
    };
    let month = MONTHS.iter().position(|name| name == month)? + 1;
    format!("{year}-{month:02}-{day:0>2}T{time}Z").parse().ok()
}
