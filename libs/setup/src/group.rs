//! What the API server shows of a group: its spec, what the controllers say of its sites, pods, the DNS record, certificates.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{HELD_CONDITION, SiteSpec, SiteStatus};
use bloodraven_types::preflight::{self, DryRun};
use bloodraven_types::runbook::Section;
use bloodraven_types::words::{Check, ConvergenceReason, Severity as Weight, SiteRole};
use bloodraven_types::{Group, SiteName, SiteState, Timestamp};

use crate::facts::Server;
use crate::finding::Finding;
use crate::variables::in_file;

/// What shows metadata locks in the performance schema. A dry run names it where it is off.
const LOCK_INSTRUMENT: &str = "wait/lock/metadata/sql/mdl";
const DAY: Duration = Duration::from_secs(24 * 3600);
/// From this long before a certificate's end on it is told.
const CERTIFICATE: Duration = Duration::from_secs(14 * 24 * 3600);
/// So far apart the clocks of two servers may be.
const CLOCKS: Duration = Duration::from_secs(5);

/// What was read beside the group itself. What is absent was not looked at, and `unseen` says why.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The pods of each site.
    pub pods: Option<BTreeMap<SiteName, Pods>>,
    /// For each site whose cache pod shows its flags, whether they protect a Dragonfly from a restarted master.
    pub protected_caches: BTreeMap<SiteName, bool>,
    /// The addresses that the `DNSEndpoint` names; nothing inside where there is none.
    pub dns: Option<Option<Vec<String>>>,
    /// Where the name of a record leads that the controllers update themselves, as this machine looks it up; an error as text.
    pub resolved: Option<Result<Vec<IpAddr>, String>>,
    /// The namespace in which the controllers were found.
    pub controllers: Option<String>,
    /// Secrets that the spec names and that lack an entry, each with that.
    pub missing_secrets: Vec<(String, String)>,
    /// The controllers' answer to a dry run.
    pub answer: Option<DryRun>,
    /// Whether the controllers were asked and did not answer.
    pub silent: bool,
    /// What could not be looked at, and why.
    pub unseen: Vec<String>,
}

/// The pods of a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pods {
    /// All of them.
    pub count: usize,
    /// Those that carry the role label `primary`.
    pub primary: usize,
}

impl Objects {
    /// A command about the controllers. Where they were not found, the reader fills in their namespace.
    fn at_controllers(&self, command: &str) -> String {
        match &self.controllers {
            Some(namespace) => format!("kubectl --namespace {namespace} {command}"),
            None => format!("kubectl --namespace NAMESPACE {command}, with the namespace of the controllers"),
        }
    }
}

/// Everything that is not as a failover needs it.
pub fn judge(group: &Group, objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let name = &group.key.name;
    let mut found: Vec<Finding> = group
        .problems
        .iter()
        .map(|problem| Finding::error(problem.to_string()).mended_by(format!("kubectl edit mysqlfailovergroup {name}")))
        .collect();
    found.extend(held(group));
    for status in &group.status.sites {
        found.extend(site(group, status, now));
    }
    found.extend(problems(group, objects));
    found.extend(pods(group, objects));
    found.extend(crate::caches::judge(group, objects));
    found.extend(dns(group, objects));
    found.extend(updated_dns(group, objects));
    for (secret, entry) in &objects.missing_secrets {
        let detail = format!("the group names a Secret that is not there or lacks an entry: {secret} ({entry})");
        let mend = format!(
            "kubectl create secret generic {secret} --from-literal={entry}=…; one that is there: kubectl edit secret {secret}"
        );
        found.push(Finding::error(detail).mended_by(mend));
    }
    if objects.silent {
        let detail = "no topology manager answers for this group: nothing would fail over";
        let look = objects.at_controllers("get pods,leases");
        let mend = format!("see that the controllers run and reach NATS and the API server: {look}");
        found.push(Finding::error(detail).mended_by(mend));
    }
    let answer = objects.answer.iter().flat_map(|answer| &answer.findings);
    found.extend(answer.filter_map(|finding| of_dry_run(finding, group, objects)));
    found.extend(
        objects
            .unseen
            .iter()
            .map(|what| Finding::note(format!("not looked at: {what}"))),
    );
    found
}

fn held(group: &Group) -> Option<Finding> {
    let by_condition = group
        .condition(HELD_CONDITION)
        .is_some_and(|condition| condition.status == "True");
    (group.status.planned_failover_hold.is_some() || by_condition).then(|| {
        let mend = format!("kubectl bloodraven explain {}", group.key.name);
        Finding::error("an automation hold stands: nothing fails over").mended_by(mend)
    })
}

fn site(group: &Group, status: &SiteStatus, now: Timestamp) -> Vec<Finding> {
    let site = SiteName::new(&status.name);
    let (mut found, name) = (Vec::new(), &group.key.name);
    let said = status
        .message
        .as_ref()
        .map_or_else(String::new, |message| format!(": {message}"));
    let without_answer = |mend: String| {
        let detail = format!("the controllers find its server {}{said}", status.state);
        Finding::error(detail).at(&site).mended_by(mend)
    };
    match status.state {
        SiteState::Unreachable => found.push(without_answer(format!(
            "see that the server runs (kubectl get pods) and lets the controllers' account in (kubectl bloodraven prepare {name})"
        ))),
        SiteState::Saturated => found.push(without_answer(
            "SHOW PROCESSLIST there says who has its connections; SET PERSIST max_connections = … allows more".to_owned(),
        )),
        SiteState::Unknown | SiteState::Writable | SiteState::ReadOnly => {
            if let Some(message) = &status.message {
                let mend = format!("kubectl bloodraven explain {name}");
                let weigh = if is_stopped_candidate(group, status) { Finding::error } else { Finding::warning };
                found.push(weigh(format!("the controllers say: {message}")).at(&site).mended_by(mend));
            }
        }
    }
    if let Some(problem) = &status.semi_sync_problem {
        let mend = format!(
            "kubectl bloodraven prepare {name}, which loads the plugins; the controllers set the rest as soon as enough sites follow"
        );
        let finding = Finding::error(format!("spec.durability is not in force: {problem}"));
        found.push(finding.at(&site).mended_by(mend));
    }
    if let Some(problem) = &status.sidecar_problem {
        found.push(Finding::error(problem).at(&site).mended_by(sidecar_mend(name)));
    }
    if let Some(end) = status.sidecar_certificate_end {
        let mend = format!(
            "kubectl bloodraven prepare {name}, where that has made it; how others are renewed is in {}",
            Section::CertificateEnds.link()
        );
        let finding = certificate("the sidecar's certificate, or the controllers',", end, now);
        found.extend(finding.map(|finding| finding.at(&site).mended_by(mend)));
    }
    found
}

/// The problems of the fitness assessment that the dry run has not named. The dry run tries only one target, so a problem of another
/// candidate is rated here as a failover to that site would rate it.
fn problems(group: &Group, objects: &Objects) -> Vec<Finding> {
    let named = |site: &SiteName, code: &str| {
        let mut findings = objects.answer.iter().flat_map(|answer| &answer.findings);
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
            .filter(|problem| !named(&site.name, &problem.code))
        {
            let job = if is_primary { SiteJob::Source } else { SiteJob::Target };
            let rate = match site.role {
                SiteRole::ReadOnly => Finding::note,
                SiteRole::PrimaryCandidate if problem.prevents(job) => Finding::error,
                SiteRole::PrimaryCandidate | SiteRole::DisasterRecovery => Finding::warning,
            };
            found.push(rate(format!("{}: {}", problem.code, problem.message)).at(&site.name));
        }
    }
    found
}

/// Whether a site that is there to take the role cannot, until an administrator has mended its replication.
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

fn sidecar_mend(group: &str) -> String {
    format!(
        "see that the sidecar runs (kubectl get pods); kubectl bloodraven prepare {group} makes its account, guard and certificate; more in {}",
        Section::SidecarNotReady.link()
    )
}

/// Whether a certificate has ended, or is about to.
pub fn ends_soon(end: Timestamp, now: Timestamp) -> bool {
    end.since(now) < CERTIFICATE
}

/// A certificate that has ended, or is about to; what mends it is the caller's to say.
fn certificate(whose: &str, end: Timestamp, now: Timestamp) -> Option<Finding> {
    if end <= now {
        return Some(Finding::error(format!("{whose} has ended at {end}")));
    }
    let days = end.since(now).as_secs() / DAY.as_secs();
    ends_soon(end, now).then(|| Finding::warning(format!("{whose} ends in {days} days, at {end}")))
}

fn pods(group: &Group, objects: &Objects) -> Vec<Finding> {
    let Some(pods) = &objects.pods else { return Vec::new() };
    let of = |site: &SiteName| pods.get(site).copied().unwrap_or_default();
    let sites = &group.spec.sites;
    if sites.iter().all(|site| of(&site.name).count == 0) {
        let detail = "no site has pods in this namespace, so that no label moves and no Service follows the primary";
        let labels = sites.first().map(|site| labels(group, site)).unwrap_or_default();
        let mend = format!(
            "nothing where the servers run elsewhere; else at each site, as at the first: kubectl label pod POD {labels}"
        );
        return vec![Finding::note(detail).mended_by(mend)];
    }
    let mut found = Vec::new();
    for site in sites {
        let seen = of(&site.name);
        if seen.count == 0 {
            let labels = labels(group, site);
            let detail = "no pod has the site's labels: its Service would lead nowhere after a failover";
            let mend = format!("put them into the pods' template, and for now: kubectl label pod POD {labels}");
            found.push(Finding::error(detail).at(&site.name).mended_by(mend));
        } else if group.status.active_site.as_ref() == Some(&site.name) && seen.primary == 0 {
            let detail = "it is the primary and no pod has the label shipstream.io/role=primary: the -primary Service leads nowhere";
            let look = objects.at_controllers("get pods");
            let mend = format!("see that bloodraven-publisher runs: {look}");
            found.push(Finding::error(detail).at(&site.name).mended_by(mend));
        }
    }
    found
}

/// By which the pods of a site are found.
fn labels(group: &Group, site: &SiteSpec) -> String {
    if site.pod_selector.is_empty() {
        return format!(
            "app.kubernetes.io/name=mysql app.kubernetes.io/instance={} shipstream.io/site={}",
            group.key.name, site.name
        );
    }
    let labels = site.pod_selector.iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(" ")
}

fn dns(group: &Group, objects: &Objects) -> Option<Finding> {
    let spec = group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_none())?;
    let active = group
        .status
        .active_site
        .as_ref()
        .and_then(|active| group.site(active))?;
    let (hostname, object) = (&spec.hostname, format!("dnsendpoint bloodraven-{}", group.key.name));
    let mend = format!("see that bloodraven-publisher runs, then: kubectl get {object} -o yaml");
    match objects.dns.as_ref()? {
        None => Some(
            Finding::error(format!("there is no {object}: {hostname} does not follow the primary")).mended_by(mend),
        ),
        Some(targets) if active.lb_ip.as_ref().is_some_and(|address| !targets.contains(address)) => {
            let detail = format!(
                "{object} leads {hostname} to {}, which is not the primary's lbIP",
                targets.join(", ")
            );
            Some(Finding::error(detail).mended_by(mend))
        }
        Some(_) => None,
    }
}

/// A record that the controllers update at a name server (RFC 2136). Only that server knows it for sure; this is what a client sees from here.
fn updated_dns(group: &Group, objects: &Objects) -> Option<Finding> {
    let hostname = &group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_some())?.hostname;
    let active = group.status.active_site.as_ref().and_then(|active| group.site(active));
    let wanted = active?.lb_ip.as_ref()?;
    match objects.resolved.as_ref()? {
        Err(error) => Some(Finding::note(format!(
            "not looked at: whether {hostname} follows the primary, since this machine cannot look it up ({error})"
        ))),
        Ok(found) if wanted.parse().is_ok_and(|wanted| !found.contains(&wanted)) => {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            let detail = format!(
                "{hostname} leads from this machine to {}, which is not the primary's lbIP {wanted}",
                found.join(", ")
            );
            let look = objects.at_controllers("get pods");
            let mend =
                format!("wait for as long as its TTL; then see that bloodraven-publisher runs, and its log: {look}");
            Some(Finding::warning(detail).mended_by(mend))
        }
        Ok(_) => None,
    }
}

/// What a planned failover would meet now. What passes by itself is left to the dry run that asks for it.
fn of_dry_run(finding: &preflight::Finding, group: &Group, objects: &Objects) -> Option<Finding> {
    if let (Some(code), Some(site)) = (&finding.code, &finding.site) {
        // The assessment's message includes the fix.
        let rate = if finding.severity == Weight::Blocks {
            Finding::error
        } else {
            Finding::warning
        };
        return Some(rate(format!("{code}: {}", finding.detail)).at(site));
    }
    let name = &group.key.name;
    let mend = match finding.check {
        Check::PrivilegeMissing | Check::ReplicationLoginFails => {
            format!("kubectl bloodraven prepare {name}, with the passwords that the controllers have")
        }
        Check::ApiRightMissing => "helm upgrade, or without Helm: kubectl apply -f k8s/rbac".to_owned(),
        Check::ProgramSilent => {
            let look = objects.at_controllers("get pods");
            format!("see that it runs and reaches NATS: {look}")
        }
        Check::BinaryLogUnusable => in_file("log_bin and log_replica_updates = ON"),
        Check::EventsDisabled => format!(
            "kubectl bloodraven prepare {name}, which grants what is lacking; for a scheduler that is OFF: SET PERSIST event_scheduler = ON"
        ),
        Check::FollowersNeedReclone => {
            let site = finding.site.as_ref().map_or("SITE", SiteName::as_str);
            format!("kubectl bloodraven reclone {name} {site} --cold")
        }
        Check::NotVisible if finding.detail.contains(LOCK_INSTRUMENT) => in_file(&format!(
            "performance_schema = ON and performance_schema_instrument = '{LOCK_INSTRUMENT}=ON'"
        )),
        Check::NotVisible => format!("kubectl bloodraven prepare {name}"),
        // What keeps a claim from one site is its sidecar or its guard. The status may have told of that already.
        Check::Claim
            if finding
                .site
                .as_ref()
                .is_some_and(|site| !has_sidecar_problem(group, site)) =>
        {
            sidecar_mend(name)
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
    let told = match (finding.severity, finding.check) {
        (_, Check::NotVisible) => Finding::note(&finding.detail),
        (Weight::Blocks, _) => Finding::error(&finding.detail),
        (Weight::Warns, _) => Finding::warning(&finding.detail),
    };
    let told = told.mended_by(mend);
    Some(match &finding.site {
        Some(site) => told.at(site),
        None => told,
    })
}

fn has_sidecar_problem(group: &Group, site: &SiteName) -> bool {
    let mut sites = group.status.sites.iter();
    sites.any(|status| status.name == site.as_str() && status.sidecar_problem.is_some())
}

/// Servers whose clocks differ by more than a few seconds: their logs cannot be laid side by side, and one of them is wrong. `clocks` are
/// microseconds since any moment that is the same for all.
pub fn clocks(clocks: &BTreeMap<SiteName, i64>) -> Option<Finding> {
    let (first, earliest) = clocks.iter().min_by_key(|(_, clock)| **clock)?;
    let (last, latest) = clocks.iter().max_by_key(|(_, clock)| **clock)?;
    let apart = Duration::from_micros(latest.saturating_sub(*earliest).unsigned_abs());
    (apart > CLOCKS).then(|| {
        let detail = format!("the clocks of {first} and {last} are {} s apart", apart.as_secs());
        Finding::warning(detail).mended_by("see that NTP runs on both hosts: timedatectl timesync-status")
    })
}

/// TLS certificates of servers that have ended, or are about to.
pub fn server_certificates(servers: &BTreeMap<SiteName, Server>, now: Timestamp) -> Vec<Finding> {
    let ends = servers
        .iter()
        .filter_map(|(site, server)| Some((site, end_of(server.certificate_end.as_deref()?)?)));
    let found = ends.filter_map(|(site, end)| {
        let finding = certificate("the server's TLS certificate", end, now)?;
        let mend = "put another one in its place (SELECT @@ssl_cert, @@ssl_key), then ALTER INSTANCE RELOAD TLS";
        Some(finding.at(site).mended_by(mend))
    });
    found.collect()
}

/// `Dec 20 16:33:13 2036 GMT`.
fn end_of(text: &str) -> Option<Timestamp> {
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
