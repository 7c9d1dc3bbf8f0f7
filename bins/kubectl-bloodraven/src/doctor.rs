//! `doctor`: everything that a failover leans on, looked at from three sides: the API server, the controllers, the MySQL servers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bloodraven_setup::{
    BREAK_ON_RESTART, Finding, Objects, Pods, Severity, Survey, clocks, judge_group, needs, server_certificates, worst,
};
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::words::SiteRole;
use bloodraven_types::{Group, SiteName};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::core::GroupVersionKind;
use serde_json::{Value, json};

use crate::api::Server;
use crate::args::Output;
use crate::clock;
use crate::dry_run::{Asked, ask};
use crate::exit;
use crate::failure::told;
use crate::pods::{self, Pod};
use crate::prepare::{is_looked_after, sorted};
use crate::render;
use crate::servers::args::Doctor;
use crate::servers::passwords;
use crate::servers::reach::reach;

/// How long looking up a name may take.
const LOOKUP: Duration = Duration::from_secs(5);
/// There are errors; the exit code of warnings is [`exit::NOT_STARTED`].
const ERRORS: u8 = 2;

/// Looks, and prints what it found.
pub(crate) async fn run(server: &Server, options: &Doctor) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let mut found = of_servers(server, &group, options).await?;
    let objects = objects(server, &group).await;
    found.extend(judge_group(&group, &objects, clock::now()));
    let found = sorted(found);
    match options.output {
        Output::Table | Output::Wide => print!("{}", render::findings(&found)),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report(&group, &found))?),
        Output::Yaml => print!("{}", serde_saphyr::to_string(&report(&group, &found))?),
    }
    Ok(match worst(&found) {
        Some(Severity::Error) => ERRORS,
        Some(Severity::Warning) => exit::NOT_STARTED,
        Some(Severity::Note) | None => exit::SUCCESS,
    })
}

fn report(group: &Group, found: &[Finding]) -> Value {
    json!({ "group": group.key, "severity": worst(found), "findings": found })
}

async fn of_servers(server: &Server, group: &Group, options: &Doctor) -> anyhow::Result<Vec<Finding>> {
    let known = passwords::accounts(server, &options.accounts).await?;
    let Some(login) = passwords::administrator(server, &options.access).await? else {
        let detail =
            "not looked at: the MySQL servers' versions, settings, accounts, plugins, GTIDs, guards and clocks";
        let mend = "name an administrator's login: --user, or --secret with a Secret's name";
        return Ok(vec![Finding::note(detail).mended_by(mend)]);
    };
    let sites = reach(group, &options.access, &login, &known).await?;
    let survey = Survey {
        group,
        logins: &known.logins,
        servers: &sites.facts,
        refused: &sites.refused,
        named: None,
        replication_tls: None,
        looked_after: is_looked_after(group),
    };
    let mut found = sites.unread.clone();
    found.extend(needs(&survey).into_iter().map(|need| need.finding));
    found.extend(clocks(&sites.clocks));
    found.extend(server_certificates(&sites.facts, clock::now()));
    Ok(found)
}

/// What is read beside the group. A right that the caller lacks is told as something that was not looked at.
async fn objects(server: &Server, group: &Group) -> Objects {
    let mut objects = Objects::default();
    match pods(server, group).await {
        Ok(pods) => objects.pods = Some(pods),
        Err(error) => objects.unseen.push(format!("the sites' pods ({})", told(&error))),
    }
    match protected_caches(server, group).await {
        Ok(protected) => objects.protected_caches = protected,
        Err(error) => objects.unseen.push(format!("the caches' pods ({})", told(&error))),
    }
    if group.spec.dns.as_ref().is_some_and(|dns| dns.rfc2136.is_none()) {
        match endpoint(server, group).await {
            Ok(targets) => objects.dns = Some(targets),
            Err(error) => objects.unseen.push(format!("the DNSEndpoint ({})", told(&error))),
        }
    }
    if let Some(dns) = group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_some()) {
        objects.resolved = Some(resolved(&dns.hostname).await);
    }
    objects.controllers = server.controllers(&group.key.namespace).await.ok().flatten();
    for (name, entry) in secrets(group) {
        let api: Api<Secret> = Api::namespaced(server.client(), &group.key.namespace);
        match api.get_opt(name).await {
            Ok(secret) => {
                let has = secret
                    .and_then(|secret| secret.data)
                    .is_some_and(|data| data.contains_key(entry));
                objects
                    .missing_secrets
                    .extend((!has).then(|| (name.to_owned(), entry.to_owned())));
            }
            Err(error) => objects.unseen.push(format!("Secret {name} ({})", told(&error))),
        }
    }
    ask_controllers(server, group, &mut objects).await;
    objects
}

/// Asks for a dry run: the topology manager then asks every program on the bus, and every server with the controllers' accounts.
async fn ask_controllers(server: &Server, group: &Group, objects: &mut Objects) {
    let active = group.status.active_site.as_ref();
    let target = group
        .spec
        .sites
        .iter()
        .find(|site| site.role == SiteRole::PrimaryCandidate && Some(&site.name) != active);
    let Some(target) = target else {
        objects
            .unseen
            .push("the controllers' own checks (there is no site that the role could move to)".to_owned());
        return;
    };
    let request = PlannedFailoverRequest {
        target: target.name.clone(),
        max_lag_wait: None,
        expect: None,
        end_blockers: false,
    };
    match ask(server, &group.key.name, request).await {
        Ok(Asked::Answer(answer)) => objects.answer = Some(*answer),
        Ok(Asked::Silent(_)) => objects.silent = true,
        Ok(Asked::Busy) => objects
            .unseen
            .push("the controllers' own checks (the group kept changing)".to_owned()),
        Err(error) => objects.unseen.push(format!("the controllers' own checks ({error:#})")),
    }
}

async fn pods(server: &Server, group: &Group) -> Result<BTreeMap<SiteName, Pods>, kube::Error> {
    let mut found = BTreeMap::new();
    for site in &group.spec.sites {
        let pods = site_pods(server, group, (&site.name, "mysql"), &site.pod_selector).await?;
        let is_primary = |pod: &&Pod| pod.label("shipstream.io/role") == Some("primary");
        let counted = Pods {
            count: pods.len(),
            primary: pods.iter().filter(is_primary).count(),
        };
        found.insert(site.name.clone(), counted);
    }
    Ok(found)
}

/// The pods of one program at a site: those of its own selector, or else those with the usual labels.
async fn site_pods(
    server: &Server,
    group: &Group,
    (site, program): (&SiteName, &str),
    own: &BTreeMap<String, String>,
) -> Result<Vec<Pod>, kube::Error> {
    let selector = if own.is_empty() {
        let name = &group.key.name;
        format!("app.kubernetes.io/name={program},app.kubernetes.io/instance={name},shipstream.io/site={site}")
    } else {
        let labels = own.iter().map(|(key, value)| format!("{key}={value}"));
        labels.collect::<Vec<_>>().join(",")
    };
    pods::list(server, &group.key.namespace, &ListParams::default().labels(&selector)).await
}

/// For each site whose cache pod shows its flags, whether they protect it from a restarted master.
async fn protected_caches(server: &Server, group: &Group) -> Result<BTreeMap<SiteName, bool>, kube::Error> {
    let mut found = BTreeMap::new();
    for site in &group.spec.sites {
        let Some(cache) = site
            .dragonfly
            .as_ref()
            .filter(|_| group.cache_endpoint(&site.name).is_some())
        else {
            continue;
        };
        let pods = site_pods(server, group, (&site.name, "dragonfly"), &cache.pod_selector).await?;
        let is_protected = pods
            .iter()
            .filter_map(|pod| pod.sets_dragonfly_flag(BREAK_ON_RESTART))
            .min();
        found.extend(is_protected.map(|is_protected| (site.name.clone(), is_protected)));
    }
    Ok(found)
}

/// The addresses of the group's `DNSEndpoint`; nothing when there is none, or no such kind.
async fn endpoint(server: &Server, group: &Group) -> Result<Option<Vec<String>>, kube::Error> {
    let kind = GroupVersionKind::gvk("externaldns.k8s.io", "v1alpha1", "DNSEndpoint");
    let resource = ApiResource::from_gvk_with_plural(&kind, "dnsendpoints");
    let api: Api<DynamicObject> = Api::namespaced_with(server.client(), &group.key.namespace, &resource);
    let object = match api.get_opt(&format!("bloodraven-{}", group.key.name)).await {
        // An unknown kind is told by another answer than a missing object.
        Err(kube::Error::Api(status)) if status.code == 404 => None,
        found => found?,
    };
    let targets = |object: DynamicObject| {
        let endpoints = object
            .data
            .pointer("/spec/endpoints")
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        let targets = endpoints
            .iter()
            .filter_map(|one| one.get("targets")?.as_array().cloned())
            .flatten();
        targets
            .filter_map(|target| target.as_str().map(str::to_owned))
            .collect()
    };
    Ok(object.map(targets))
}

/// What this machine's resolver says of a name.
async fn resolved(hostname: &str) -> Result<Vec<IpAddr>, String> {
    match tokio::time::timeout(LOOKUP, tokio::net::lookup_host((hostname, 0))).await {
        Ok(Ok(found)) => Ok(found.map(|address| address.ip()).collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {LOOKUP:?}")),
    }
}

/// The Secrets that the spec names, each with its entry.
fn secrets(group: &Group) -> Vec<(&str, &str)> {
    let cache = group
        .spec
        .dragonfly
        .as_ref()
        .filter(|cache| cache.enabled)
        .and_then(|cache| cache.auth.as_ref());
    let dns = group.spec.dns.as_ref().and_then(|dns| dns.rfc2136.as_ref());
    let cache = cache.map(|auth| (auth.secret_name.as_str(), auth.password_key.as_str()));
    let dns = dns.map(|update| (update.secret_name.as_str(), update.secret_key.as_str()));
    cache.into_iter().chain(dns).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api_server::{api_server, refusal};
    use crate::fixture::Fixture;

    /// Without external-dns there is no `DNSEndpoint`, which is a finding and not something that was not looked at.
    #[tokio::test]
    async fn a_kind_that_is_not_installed_has_no_object() {
        const ENDPOINT: &str =
            "GET /apis/externaldns.k8s.io/v1alpha1/namespaces/default/dnsendpoints/bloodraven-orders";
        let group = Fixture::idle().group();
        let unknown_kind = api_server(vec![(ENDPOINT, json!({ "code": 404 }))]).await;
        assert_eq!(endpoint(&unknown_kind, &group).await.unwrap(), None);
        let refused = api_server(vec![(ENDPOINT, refusal(403))]).await;
        endpoint(&refused, &group).await.unwrap_err();
    }
}
