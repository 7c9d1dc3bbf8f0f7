//! Spec validation. Reports all problems at once, each with the field, its value, the problem and the fix.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;

use bloodraven_types::group::{DnsUpdateSpec, SpecProblem};
use bloodraven_types::{Group, GroupSpec, SiteRole, SiteSpec};

use crate::rules::DURATION_RULES;

/// How many sites a group may have.
const SITE_COUNT_RANGE: RangeInclusive<usize> = 1..=16;
/// The allowed range of a probe threshold.
const THRESHOLD_RANGE: RangeInclusive<u32> = 1..=100;
/// How many sites a write may wait for.
const WAIT_COUNT: RangeInclusive<u32> = 1..=15;
/// The time to live of a DNS record, in seconds.
const TTL_RANGE: RangeInclusive<u32> = 1..=86_400;
/// The maximum length of a site name, which is used as a label value.
const NAME_LENGTH: usize = 63;
/// The maximum length of the name of a group that taints nodes. The taint key is `db-readonly-` followed by the name.
const TAINTING_NAME_LENGTH: usize = 51;
/// The maximum length of a host name.
const HOST_LENGTH: usize = 253;

/// One validation error in a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The field path, such as `spec.sites[0].port`.
    pub field: String,
    /// The invalid value.
    pub value: String,
    /// The problem, phrased to follow "which".
    pub problem: String,
    /// The suggested fix.
    pub fix: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is {}, which {}; {}",
            self.field, self.value, self.problem, self.fix
        )
    }
}

impl From<Problem> for SpecProblem {
    fn from(found: Problem) -> Self {
        let Problem {
            field,
            value,
            problem,
            fix,
        } = found;
        Self {
            field,
            detail: format!("is {value}, which {problem}; {fix}"),
        }
    }
}

/// Returns every problem of a spec, in field order. A spec with no problems is safe to act on (PF-SET-01).
pub fn validate(spec: &GroupSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    validate_sites(spec, &mut problems);
    for rule in DURATION_RULES {
        if let Some(value) = (rule.value)(spec)
            && !(rule.least..=rule.most).contains(&value.get())
        {
            problems.add(
                format!("spec.{}", rule.path),
                value.to_string(),
                "is out of bounds",
                format!("use a duration from {} to {}", rule.shortest, rule.longest),
            );
        }
    }
    validate_sidecar(spec, &mut problems);
    validate_semi_sync(spec, &mut problems);
    let thresholds = [
        ("spec.failureThreshold", spec.failure_threshold),
        ("spec.recoveryThreshold", spec.recovery_threshold),
    ];
    for (field, value) in thresholds {
        problems.check_range(field, value, &THRESHOLD_RANGE);
    }
    validate_dns(spec, &mut problems);
    problems.0
}

/// Validates a group's spec and name, and reports sites that are in the status but no longer in the spec.
pub fn validate_group(group: &Group) -> Vec<Problem> {
    let mut problems = Problems(validate(&group.spec));
    let has_taints = group.spec.sites.iter().any(SiteSpec::has_tainted_nodes);
    if has_taints && group.key.name.len() > TAINTING_NAME_LENGTH {
        problems.add(
            "metadata.name".to_owned(),
            quote(&group.key.name),
            "is too long for the node taint that taintNodeSelector requires",
            format!("remove taintNodeSelector, or use a group name of at most {TAINTING_NAME_LENGTH} characters"),
        );
    }
    let known = |name: &str| {
        group
            .spec
            .sites
            .iter()
            .map(|site| &site.name)
            .chain(&group.spec.retired_sites)
            .any(|site| site.as_str() == name)
    };
    for site in group.status.sites.iter().filter(|site| !known(&site.name)) {
        problems.add(
            "spec.sites".to_owned(),
            names(&group.spec.sites),
            format!("no longer has the site {:?}", site.name),
            "restore the site; a site can never be removed or renamed until kubectl bloodraven retire has taken it out of service",
        );
    }
    problems.0
}

#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn add(&mut self, field: String, value: String, problem: impl Into<String>, fix: impl Into<String>) {
        self.0.push(Problem {
            field,
            value,
            problem: problem.into(),
            fix: fix.into(),
        });
    }

    fn check_range(&mut self, field: &str, value: u32, allowed: &RangeInclusive<u32>) {
        if !allowed.contains(&value) {
            let fix = format!("use a number from {} to {}", allowed.start(), allowed.end());
            self.add(field.to_owned(), value.to_string(), "is out of bounds", fix);
        }
    }
}

fn names(sites: &[SiteSpec]) -> String {
    let names: Vec<&str> = sites.iter().map(|site| site.name.as_str()).collect();
    format!("[{}]", names.join(", "))
}

fn validate_sites(spec: &GroupSpec, problems: &mut Problems) {
    let field = || "spec.sites".to_owned();
    if !SITE_COUNT_RANGE.contains(&spec.sites.len()) {
        let (least, most) = (SITE_COUNT_RANGE.start(), SITE_COUNT_RANGE.end());
        problems.add(
            field(),
            names(&spec.sites),
            format!("has {} sites", spec.sites.len()),
            format!("list {least} to {most} sites"),
        );
    }
    let candidates = spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate)
        .count();
    if candidates < spec.sites.len().min(2) {
        problems.add(
            field(),
            names(&spec.sites),
            format!("has {candidates} sites with the role PrimaryCandidate"),
            "give that role to the only site, or else to at least two, so that a failover has a target",
        );
    }
    let (mut seen, mut endpoints) = (BTreeSet::new(), BTreeSet::new());
    for (index, item) in spec.sites.iter().enumerate() {
        let path = format!("spec.sites[{index}]");
        if !seen.insert(&item.name) {
            problems.add(
                format!("{path}.name"),
                quote(item.name.as_str()),
                "is already the name of another site",
                "give each site a unique name",
            );
        }
        // A site's `adminPort` may equal its own `port`.
        let own_ports: BTreeSet<u16> = [Some(item.port), item.admin_port].into_iter().flatten().collect();
        for port in own_ports {
            if !endpoints.insert((item.host.to_ascii_lowercase(), port)) {
                problems.add(
                    path.clone(),
                    format!("{}:{port}", item.host),
                    "is already the address of another site",
                    "give each site its own server",
                );
            }
        }
        validate_site(spec, item, &path, problems);
    }
}

fn validate_site(spec: &GroupSpec, site: &SiteSpec, path: &str, problems: &mut Problems) {
    if !is_label(site.name.as_str()) {
        problems.add(
            format!("{path}.name"),
            quote(site.name.as_str()),
            "is not a valid DNS label",
            format!("use 1 to {NAME_LENGTH} lower-case letters, digits and inner hyphens"),
        );
    }
    if !is_host(&site.host) {
        problems.add(
            format!("{path}.host"),
            quote(&site.host),
            "is neither a host name nor an IP address",
            "use only the name or address; the port is a separate field",
        );
    }
    let ports = [
        ("port", Some(site.port)),
        ("adminPort", site.admin_port),
        ("sidecarPort", Some(site.sidecar_port)),
    ];
    for (field, port) in ports {
        if port == Some(0) {
            problems.add(
                format!("{path}.{field}"),
                "0".to_owned(),
                "is not a valid port",
                "use a number from 1 to 65535",
            );
        }
    }
    for (field, selector) in [
        ("podSelector", &site.pod_selector),
        ("taintNodeSelector", &site.taint_node_selector),
    ] {
        for (key, value) in selector.iter().filter(|(key, value)| !is_selector_label(key, value)) {
            problems.add(
                format!("{path}.{field}"),
                format!("{key}: {value:?}"),
                "is not a valid Kubernetes label",
                "use labels as kubectl shows them, such as zone: west",
            );
        }
    }
    let needs_address = spec.dns.is_some() && site.role == SiteRole::PrimaryCandidate;
    match &site.lb_ip {
        None if needs_address => problems.add(
            format!("{path}.lbIP"),
            "missing".to_owned(),
            format!("leaves spec.dns without an address while {} is primary", site.name),
            "set the IP address that clients of this site connect to",
        ),
        Some(text) if text.parse::<IpAddr>().is_err() => problems.add(
            format!("{path}.lbIP"),
            quote(text),
            "is not an IP address",
            "use an IPv4 or IPv6 address",
        ),
        None | Some(_) => {}
    }
}

/// The lease must survive two failed renewals.
fn validate_sidecar(spec: &GroupSpec, problems: &mut Problems) {
    let (timeout, interval) = (spec.sidecar.lease_timeout, spec.sidecar.peer_check_interval);
    // Compare whole seconds, as the CEL rule does.
    if timeout.get().as_secs() < interval.get().as_secs() * 3 {
        problems.add(
            "spec.sidecar.leaseTimeout".to_owned(),
            timeout.to_string(),
            format!("is less than three times peerCheckInterval ({interval})"),
            "increase leaseTimeout or decrease peerCheckInterval",
        );
    }
}

/// Whichever site is the primary, enough other sites must be able to acknowledge to meet the floor.
fn validate_semi_sync(spec: &GroupSpec, problems: &mut Problems) {
    const FIELD: &str = "spec.semiSync.waitCount";
    const FLOOR_FIELD: &str = "spec.semiSync.minWaitCount";
    let wait_count = spec.semi_sync.wait_count;
    if !WAIT_COUNT.contains(&wait_count) {
        problems.check_range(FIELD, wait_count, &WAIT_COUNT);
        return;
    }
    let stated_floor = spec.semi_sync.min_wait_count;
    if let Some(floor) = stated_floor.filter(|floor| *floor > wait_count) {
        problems.add(
            FLOOR_FIELD.to_owned(),
            floor.to_string(),
            format!("is more than {FIELD}"),
            format!("use {wait_count} or less, or raise {FIELD}"),
        );
        return;
    }
    let acknowledging = spec.sites.iter().filter(|site| site.role.may_acknowledge()).count();
    let others = u32::try_from(acknowledging).unwrap_or(u32::MAX).saturating_sub(1);
    if spec.min_wait_count() > others {
        problems.add(
            stated_floor.map_or(FIELD, |_| FLOOR_FIELD).to_owned(),
            spec.min_wait_count().to_string(),
            format!("is more than the {others} PrimaryCandidate and DisasterRecovery sites other than the primary"),
            format!("use {others} or less, or add sites: with too few, every write would block indefinitely"),
        );
    }
}

fn validate_dns(spec: &GroupSpec, problems: &mut Problems) {
    let Some(dns) = &spec.dns else {
        return;
    };
    // Wildcard records are allowed.
    let name = dns.hostname.strip_prefix("*.").unwrap_or(&dns.hostname);
    if !is_host_name(name) || name.parse::<IpAddr>().is_ok() {
        problems.add(
            "spec.dns.hostname".to_owned(),
            quote(&dns.hostname),
            "is not a valid host name",
            "use a name such as mysql.example.com",
        );
    }
    problems.check_range("spec.dns.ttl", dns.ttl, &TTL_RANGE);
    if let Some(update) = &dns.rfc2136 {
        validate_dns_update(&dns.hostname, update, problems);
    }
}

fn validate_dns_update(hostname: &str, update: &DnsUpdateSpec, problems: &mut Problems) {
    let path = |field: &str| format!("spec.dns.rfc2136.{field}");
    if !is_host(&update.server) {
        problems.add(
            path("server"),
            quote(&update.server),
            "is neither a host name nor an IP address",
            "use only the name or address of the zone's primary name server; the port is a separate field",
        );
    }
    if update.port == 0 {
        problems.add(
            path("port"),
            "0".to_owned(),
            "is not a valid port",
            "use a number from 1 to 65535",
        );
    }
    if !is_in_zone(hostname, &update.zone) {
        problems.add(
            path("zone"),
            quote(&update.zone),
            format!("does not contain spec.dns.hostname {hostname:?}"),
            "use the zone that contains the name, such as example.com for mysql.example.com",
        );
    }
    if !is_key_name(&update.key_name) {
        problems.add(
            path("keyName"),
            quote(&update.key_name),
            "is not a valid key name",
            "use the key name from the name server's configuration",
        );
    }
    for (field, value) in [("secretName", &update.secret_name), ("secretKey", &update.secret_key)] {
        if value.is_empty() {
            problems.add(
                path(field),
                quote(value),
                "is empty",
                "specify the Secret in the group's namespace and the entry that contains the TSIG key",
            );
        }
    }
}

fn quote(text: &str) -> String {
    format!("{text:?}")
}

fn is_label(text: &str) -> bool {
    (1..=NAME_LENGTH).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// Whether a selector entry is a valid label: an optional prefix, a name, and a value of at most 63 characters.
fn is_selector_label(key: &str, value: &str) -> bool {
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    let plain = |text: &str| {
        text.len() <= NAME_LENGTH
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.ends_with(|c: char| c.is_ascii_alphanumeric())
    };
    let prefix = key
        .split_once('/')
        .is_none_or(|(prefix, _)| is_host_name(prefix) && !prefix.contains('_'));
    prefix && plain(name) && (value.is_empty() || plain(value))
}

/// Whether a host name is the zone's apex or below it.
fn is_in_zone(hostname: &str, zone: &str) -> bool {
    let plain = |name: &str| name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let (hostname, zone) = (plain(hostname), plain(zone));
    !zone.is_empty() && format!(".{hostname}").ends_with(&format!(".{zone}"))
}

/// Key names follow the rules for host names, but may also contain underscores.
fn is_key_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let fits = |label: &str| {
        (1..=NAME_LENGTH).contains(&label.len())
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    text.len() <= HOST_LENGTH && name.split('.').all(fits)
}

/// Whether the text is an IP address, a bracketed IPv6 address, or a host name.
fn is_host(text: &str) -> bool {
    let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    text.parse::<IpAddr>().is_ok()
        || in_brackets.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
        || is_host_name(text)
}

/// Whether resolvers accept the name. Underscores are allowed because many names, including Docker's, contain them.
fn is_host_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    text.len() <= HOST_LENGTH && name.to_ascii_lowercase().replace('_', "x").split('.').all(is_label)
}
