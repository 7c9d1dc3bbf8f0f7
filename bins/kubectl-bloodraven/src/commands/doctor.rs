//! `doctor`: checks failover prerequisites in the API server, the controllers and the MySQL servers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_group::standby;
use bloodraven_prerequisites::{
    Finding, LookupError, Objects, PodTolerations, Pods, Survey, check_account_hardening, check_application_accounts,
    check_backups_exist, check_clock_skew, check_exposure, check_server_certificates, check_shutdown_libraries,
    find_needs, judge_group, without_repeated_problems, worst_severity,
};
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::enums::SiteRole;
use bloodraven_types::{Group, SiteName};
use clap::Args;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use serde_json::{Value, json};

use crate::clock;
use crate::cluster::api::ApiServer;
use crate::cluster::dry_run::{DryRunOutcome, request_dry_run};
use crate::cluster::failure::root_cause;
use crate::cluster::pods::{Pod, collect_tolerations, mysql_pods, protected_caches};
use crate::cluster::{exposure, external_dns};
use crate::operations::preparation::is_managed;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::{self, sort_by_severity};
use crate::output::terminal::print_document;
use crate::servers::args::{Access, Accounts};
use crate::servers::connections::connect_to_sites;
use crate::servers::passwords;
use crate::servers::restarts::check_restarts;
use crate::servers::source::{self, ServerFacts};
use crate::values::parse_group;

/// The timeout for a DNS lookup.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    #[command(flatten)]
    pub(crate) access: Access,
    #[command(flatten)]
    pub(crate) accounts: Accounts,
    /// Connect to a standby's source at this address, if this machine does not reach it at the one in the spec.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) source_address: Option<String>,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// Runs the checks and prints the findings.
pub(crate) async fn run(server: &ApiServer, options: &Doctor) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    // A prompt for the password would hold up the other checks, which have time limits.
    let login = passwords::administrator_credentials(server, &group, &options.access).await?;
    let servers = async {
        let mut variables = Vec::new();
        let mut found = check_servers(server, &group, options, login, &mut variables).await?;
        found.extend(source::for_doctor(server, &group, options.source_address.as_deref(), &variables).await);
        anyhow::Ok(found)
    };
    let (dry_run, found, mut objects, (exposure, skipped), restarts) = tokio::join!(
        Box::pin(run_controller_checks(server, &group)),
        Box::pin(servers),
        Box::pin(read_related_objects(server, &group)),
        Box::pin(exposure::read(server, &group)),
        Box::pin(check_restarts(server, &group)),
    );
    match dry_run {
        Ok(DryRunOutcome::Completed(answer)) => objects.dry_run = Some(*answer),
        Ok(DryRunOutcome::TimedOut(_)) => objects.dry_run_timed_out = true,
        Err(error) => objects.skipped.push(format!("the controllers' own checks ({error:#})")),
    }
    let mut found = found?;
    found.extend(without_repeated_problems(
        judge_group(&group, &objects, clock::now()),
        &found,
    ));
    found.extend(check_backups_exist(&group));
    found.extend(check_exposure(&group, &exposure));
    found.extend(skipped.into_iter().map(Finding::skipped));
    found.extend(restarts);
    let found = sort_by_severity(found);
    match options.output {
        Output::Table | Output::Wide => print!("{}", render::findings(&found)),
        Output::Json | Output::Yaml => print_document(&options.output.serialize(&report(&group, &found))?),
    }
    Ok(exit::for_findings(&found))
}

fn report(group: &Group, found: &[Finding]) -> Value {
    json!({ "group": group.key, "severity": worst_severity(found), "findings": found })
}

/// Adds the `variables` that are compared with those of a standby's source.
async fn check_servers(
    server: &ApiServer,
    group: &Group,
    options: &Doctor,
    login: Option<passwords::Administrator>,
    variables: &mut Vec<ServerFacts>,
) -> anyhow::Result<Vec<Finding>> {
    let Some(login) = login else {
        let detail = "the MySQL servers' versions, settings, accounts, plugins, GTIDs, guards and clocks";
        let fix = "pass a MySQL administrator's credentials with --user or --secret";
        return Ok(vec![Finding::skipped(detail).with_fix(fix)]);
    };
    let known = passwords::resolve_accounts(server, group, &options.accounts).await?;
    let mut sites = connect_to_sites(server, group, &options.access, &login, &known).await?;
    for site in sites.facts.keys().filter(|_| standby::is_standby(group)) {
        let answer = sites
            .client
            .query(site, &ServerFacts::query())
            .await
            .unwrap_or_default();
        variables.extend(ServerFacts::parse(&answer));
    }
    let survey = Survey {
        group,
        accounts: &known.accounts,
        servers: &sites.facts,
        refused: &sites.refused,
        named_primary: None,
        replication_tls: None,
        is_managed: is_managed(group),
    };
    let mut found = sites.unread.clone();
    found.extend(find_needs(&survey).into_iter().map(|need| need.finding));
    found.extend(check_shutdown_libraries(&survey));
    found.extend(check_application_accounts(&survey));
    found.extend(check_account_hardening(&survey));
    found.extend(check_clock_skew(&sites.clocks));
    found.extend(check_server_certificates(&sites.facts, clock::now()));
    Ok(found)
}

/// Reads the objects related to the group. An object that the caller may not read is reported as not checked.
async fn read_related_objects(server: &ApiServer, group: &Group) -> Objects {
    let mut objects = Objects::default();
    match read_pods_by_site(server, group, &mut objects.tolerations).await {
        Ok(pods) => objects.pods = Some(pods),
        Err(error) => objects
            .skipped
            .push(format!("the sites' pods ({})", root_cause(&error))),
    }
    match protected_caches(server, group, &mut objects.tolerations).await {
        Ok(protected) => objects.protected_caches = protected,
        Err(error) => objects
            .skipped
            .push(format!("the caches' pods ({})", root_cause(&error))),
    }
    if group.spec.dns.as_ref().is_some_and(|dns| dns.rfc2136.is_none()) {
        match read_dns_endpoint_targets(server, group).await {
            Ok(targets) => objects.dns = Some(targets),
            Err(error) => objects
                .skipped
                .push(format!("the DNSEndpoint ({})", root_cause(&error))),
        }
        match external_dns::list(server, &group.key.namespace).await {
            Ok(deployments) => objects.external_dns = Some(deployments),
            Err(error) => objects.skipped.push(format!(
                "whether external-dns runs with --source=crd ({})",
                root_cause(&error)
            )),
        }
    }
    if let Some(dns) = group.spec.dns.as_ref().filter(|dns| dns.rfc2136.is_some()) {
        objects.resolved = Some(resolve_host(&dns.hostname).await);
    }
    objects.controllers = server
        .find_controllers_namespace(&group.key.namespace)
        .await
        .ok()
        .flatten();
    for (name, entry) in referenced_secrets(group) {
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
            Err(error) => objects.skipped.push(format!("Secret {name} ({})", root_cause(&error))),
        }
    }
    objects
}

/// Requests a dry run, for which the topology manager checks every controller on the bus, and every server using the
/// controllers' accounts.
async fn run_controller_checks(server: &ApiServer, group: &Group) -> anyhow::Result<DryRunOutcome> {
    let active = group.status.active_site.as_ref();
    let target = group
        .spec
        .sites
        .iter()
        .find(|site| site.role == SiteRole::PrimaryCandidate && Some(&site.name) != active);
    let request = PlannedFailoverRequest {
        target: target.context("no site is eligible as a failover target")?.name.clone(),
        max_lag_wait: None,
        expect: None,
        end_blockers: false,
    };
    request_dry_run(server, &group.key.name, request).await
}

/// Counts each site's MySQL pods, and adds their tolerations to `tolerations`.
async fn read_pods_by_site(
    server: &ApiServer,
    group: &Group,
    tolerations: &mut Vec<PodTolerations>,
) -> Result<BTreeMap<SiteName, Pods>, kube::Error> {
    let mut found = BTreeMap::new();
    for (site, pods) in mysql_pods(server, group).await? {
        collect_tolerations(&site.name, &pods, tolerations);
        let is_primary = |pod: &&Pod| pod.label("shipstream.io/role") == Some("primary");
        let counted = Pods {
            count: pods.len(),
            primary: pods.iter().filter(is_primary).count(),
        };
        found.insert(site.name.clone(), counted);
    }
    Ok(found)
}

/// The targets of the group's `DNSEndpoint`. `None` if the object or its CRD does not exist.
async fn read_dns_endpoint_targets(server: &ApiServer, group: &Group) -> Result<Option<Vec<String>>, kube::Error> {
    let kind = GroupVersionKind::gvk("externaldns.k8s.io", "v1alpha1", "DNSEndpoint");
    let resource = ApiResource::from_gvk_with_plural(&kind, "dnsendpoints");
    let api: Api<DynamicObject> = Api::namespaced_with(server.client(), &group.key.namespace, &resource);
    let object = match api.get_opt(&format!("bloodraven-{}", group.key.name)).await {
        // A missing CRD returns a different 404 than a missing object, and `get_opt` handles only the latter.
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

/// Resolves a host name with this machine's resolver.
async fn resolve_host(hostname: &str) -> Result<Vec<IpAddr>, LookupError> {
    match tokio::time::timeout(DNS_LOOKUP_TIMEOUT, tokio::net::lookup_host((hostname, 0))).await {
        Ok(Ok(found)) => Ok(found.map(|address| address.ip()).collect()),
        Ok(Err(error)) => Err(LookupError::Failed(error.to_string())),
        Err(_) => Err(LookupError::Timeout(DNS_LOOKUP_TIMEOUT)),
    }
}

/// The Secrets that the spec references, each with its key.
fn referenced_secrets(group: &Group) -> Vec<(&str, &str)> {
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
    use crate::cluster::mock::{api_server, error_response};
    use crate::fixture::Fixture;

    /// Without external-dns there is no `DNSEndpoint`. That is a finding, not a skipped check.
    #[tokio::test]
    async fn a_kind_that_is_not_installed_has_no_object() {
        const ENDPOINT: &str =
            "GET /apis/externaldns.k8s.io/v1alpha1/namespaces/default/dnsendpoints/bloodraven-orders";
        let group = Fixture::idle().group();
        let unknown_kind = api_server(vec![(ENDPOINT, json!({ "code": 404 }))]).await;
        assert_eq!(read_dns_endpoint_targets(&unknown_kind, &group).await.unwrap(), None);
        let refused = api_server(vec![(ENDPOINT, error_response(403))]).await;
        read_dns_endpoint_targets(&refused, &group).await.unwrap_err();
    }
}
