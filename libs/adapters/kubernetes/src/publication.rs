//! Publishes role labels on pods, and the DNS record.

use std::collections::BTreeMap;

use bloodraven_crd::{API_GROUP, API_VERSION, KIND};
use bloodraven_ports::{
    ClientAddressError, DnsKeys, PodLabels, PodRole, Publication, PublicationError, ValidityCheck, client_address,
};
use bloodraven_types::group::DnsUpdateSpec;
use bloodraven_types::{Group, SiteName};
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use secrecy::SecretString;
use serde_json::{Value, json};

use crate::CONTROLLER;
use crate::failure::Failure;
use crate::pods::{self, Labels, Pod, PodCache, Pods, with_request_timeout};
use crate::requests::post_params;
use crate::secrets::read_secret;

/// The label that Services select by.
pub(crate) const ROLE_LABEL: &str = "shipstream.io/role";
/// The additional label that the reader Service selects by.
const HEALTHY_LABEL: &str = "shipstream.io/healthy";
/// The only value of the [`HEALTHY_LABEL`] label.
const HEALTHY_VALUE: &str = "yes";
/// Maximum number of attempts to write a DNS record that is being modified concurrently.
const DNS_ATTEMPTS: u32 = 3;

/// Publishes through the API server. Clones share connections.
#[derive(Clone)]
pub struct KubernetesPublication {
    client: Client,
    pods: PodCache,
}

impl KubernetesPublication {
    /// Creates the adapter.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            pods: PodCache::default(),
        }
    }
}

impl Publication for KubernetesPublication {
    async fn set_labels(&self, group: &Group, labels: &BTreeMap<SiteName, PodLabels>) -> Result<u32, PublicationError> {
        let pods = Pods {
            client: &self.client,
            known: &self.pods,
            group,
            application: "mysql",
            own_selector: |site| &site.pod_selector,
        };
        let labels = labels.iter().map(|(site, labels)| (site.clone(), to_labels(*labels)));
        let (changed, problems) = pods.update_labels(&labels.collect(), affects_writers).await;
        if problems.is_empty() {
            Ok(changed)
        } else {
            Err(error(group, "the labels", problems.to_string()))
        }
    }

    async fn set_dns<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        still: &'a ValidityCheck<'a>,
    ) -> Result<bool, PublicationError> {
        let failed = |detail: String| error(group, "the DNS record", detail);
        let Some(endpoint) = endpoint(group, site).map_err(|cause| failed(cause.to_string()))? else {
            return Ok(false);
        };
        let kind = GroupVersionKind::gvk("externaldns.k8s.io", "v1alpha1", "DNSEndpoint");
        let resource = ApiResource::from_gvk_with_plural(&kind, "dnsendpoints");
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), &group.key.namespace, &resource);
        let name = format!("{CONTROLLER}-{}", group.key.name);
        for _ in 0..DNS_ATTEMPTS {
            let live = match with_request_timeout(api.get(&name)).await {
                Ok(live) => Some(live),
                Err(failure) if failure.is_absent(&name) => None,
                Err(failure) => return Err(failed(failure.to_string())),
            };
            if live.as_ref().is_some_and(|live| is_published(live, group, &endpoint)) {
                return Ok(false);
            }
            still().await.map_err(|cause| failed(cause.to_string()))?;
            match write_endpoint(&api, live.as_ref(), &endpoint_object(group, &name, &endpoint)).await {
                Ok(()) => return Ok(true),
                // ExternalDNS writes the record's status, which also changes the resource version.
                Err(failure) if failure.is_conflict() => {}
                Err(failure) => return Err(failed(failure.to_string())),
            }
        }
        Err(failed(format!(
            "{name} was modified concurrently during each of {DNS_ATTEMPTS} attempts"
        )))
    }
}

impl DnsKeys for KubernetesPublication {
    async fn dns_key(&self, group: &Group, update: &DnsUpdateSpec) -> Result<SecretString, PublicationError> {
        let (secret, entry) = (&update.secret_name, &update.secret_key);
        read_secret(&self.client, &group.key, secret, entry)
            .await
            .map_err(|cause| {
                let what = format!("the TSIG key for the DNS record (Secret {secret}, entry {entry})");
                error(group, &what, cause.to_string())
            })
    }
}

/// Updates the `DNSEndpoint` on condition that it still has the version of `over`, or creates it if `over` is `None`.
async fn write_endpoint(api: &Api<DynamicObject>, over: Option<&DynamicObject>, object: &Value) -> Result<(), Failure> {
    let Some(over) = over else {
        let object =
            serde_json::from_value(object.clone()).map_err(|error| Failure::from(kube::Error::SerdeError(error)))?;
        return with_request_timeout(api.create(&post_params(), &object))
            .await
            .map(drop);
    };
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert("resourceVersion".to_owned(), json!(over.resource_version()));
    }
    let params = PatchParams::apply(CONTROLLER).force();
    with_request_timeout(api.patch(&over.name_any(), &params, &Patch::Apply(&object)))
        .await
        .map(drop)
}

fn endpoint_object(group: &Group, name: &str, endpoint: &Value) -> Value {
    json!({
        "apiVersion": "externaldns.k8s.io/v1alpha1",
        "kind": "DNSEndpoint",
        "metadata": {
            "name": name,
            "namespace": group.key.namespace,
            "ownerReferences": [{
                "apiVersion": format!("{API_GROUP}/{API_VERSION}"),
                "kind": KIND,
                "name": group.key.name,
                "uid": group.uid,
            }],
        },
        "spec": { "endpoints": [endpoint] },
    })
}

pub(crate) fn error(group: &Group, what: &str, detail: String) -> PublicationError {
    PublicationError {
        item: what.to_owned(),
        group: group.key.to_string(),
        detail,
    }
}

/// Whether the change adds the pod to the writer Service or removes it. Writing applications wait for such changes.
fn affects_writers(pod: &Pod, wanted: &Labels) -> bool {
    let primary = Some(role_label_value(PodRole::Primary));
    let role = wanted.get(ROLE_LABEL);
    role.is_some_and(|role| (pods::label_value(pod, ROLE_LABEL) == primary) != (*role == primary))
}

fn to_labels(labels: PodLabels) -> Labels {
    let role = labels.role.map(|role| (ROLE_LABEL, Some(role_label_value(role))));
    let healthy = (HEALTHY_LABEL, labels.readable.then_some(HEALTHY_VALUE));
    role.into_iter().chain([healthy]).collect()
}

const fn role_label_value(role: PodRole) -> &'static str {
    match role {
        PodRole::Primary => "primary",
        PodRole::Replica => "replica",
        PodRole::Fenced => "fenced",
    }
}

/// Returns the endpoint to publish, or `None` if the group has no DNS record.
fn endpoint(group: &Group, name: &SiteName) -> Result<Option<Value>, ClientAddressError> {
    let Some(dns) = &group.spec.dns else {
        return Ok(None);
    };
    let address = client_address(group, name)?;
    let record = if address.is_ipv4() { "A" } else { "AAAA" };
    Ok(Some(json!({
        "dnsName": dns.hostname,
        "recordType": record,
        "targets": [address],
        "recordTTL": dns.ttl,
    })))
}

/// Whether the live object has the desired owner and endpoint. Other fields are ignored.
fn is_published(live: &DynamicObject, group: &Group, endpoint: &Value) -> bool {
    let owned = live
        .owner_references()
        .iter()
        .any(|owner| owner.uid == group.uid.as_str());
    let Some([published]) = live
        .data
        .pointer("/spec/endpoints")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
    else {
        return false;
    };
    let same = |(field, wanted): (&String, &Value)| published.get(field) == Some(wanted);
    owned && endpoint.as_object().is_some_and(|fields| fields.iter().all(same))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bloodraven_crd::read;

    fn group(sites: Value) -> Group {
        read(json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": "MysqlFailoverGroup",
            "metadata": { "namespace": "default", "name": "orders", "uid": "u-1", "resourceVersion": "7" },
            "spec": { "sites": sites, "dns": { "hostname": "orders.example.com", "ttl": 30 } },
        }))
        .unwrap()
    }

    fn sites() -> Value {
        json!([
            { "name": "iad", "role": "PrimaryCandidate", "host": "a", "lbIP": "192.0.2.1" },
            { "name": "pdx", "role": "PrimaryCandidate", "host": "b", "lbIP": "2001:DB8::2",
              "podSelector": { "app": "db", "zone": "west" } },
            { "name": "ord", "role": "DisasterRecovery", "host": "c" },
        ])
    }

    /// The record type matches the address, which is written in canonical form. A site without an address is an error.
    #[test]
    fn the_record_follows_the_address() {
        let group = group(sites());
        let of = |site: &str| endpoint(&group, &site.into());
        let wanted =
            json!({ "dnsName": "orders.example.com", "recordType": "A", "targets": ["192.0.2.1"], "recordTTL": 30 });
        assert_eq!(of("iad"), Ok(Some(wanted)));
        let six = of("pdx").unwrap().unwrap();
        assert_eq!(
            (&six["recordType"], &six["targets"]),
            (&json!("AAAA"), &json!(["2001:db8::2"]))
        );
        assert_eq!(of("ord"), Err(ClientAddressError::Missing("ord".into())));
        assert_eq!(of("sjc"), Err(ClientAddressError::UnknownSite("sjc".into())));
    }
}
