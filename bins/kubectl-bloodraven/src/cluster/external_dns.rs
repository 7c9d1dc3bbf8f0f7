//! Finds the external-dns Deployments, and the sources that they read.

use bloodraven_prerequisites::ExternalDns;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use super::api::ApiServer;
use super::pods::items;

/// The name of the upstream image and of its container.
const NAME: &str = "external-dns";

/// Lists the external-dns Deployments in all namespaces or, without that permission, in `namespace`.
pub(crate) async fn list(server: &ApiServer, namespace: &str) -> Result<Vec<ExternalDns>, kube::Error> {
    let (resource, all) = (ApiResource::erase::<Deployment>(&()), ListParams::default());
    let deployments = match Api::<DynamicObject>::all_with(server.client(), &resource)
        .list(&all)
        .await
    {
        Ok(deployments) => deployments,
        Err(_) => {
            Api::namespaced_with(server.client(), namespace, &resource)
                .list(&all)
                .await?
        }
    };
    let found = deployments.iter().filter_map(|deployment| {
        let container = items(&deployment.data, "/spec/template/spec/containers").find(|one| is_external_dns(one))?;
        Some(ExternalDns {
            namespace: deployment.namespace()?,
            name: deployment.name_any(),
            has_crd_source: has_crd_source(container),
        })
    });
    Ok(found.collect())
}

fn is_external_dns(container: &Value) -> bool {
    let image = container.get("image").and_then(Value::as_str).unwrap_or_default();
    let repository = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next());
    repository == Some(NAME) || container.get("name").is_some_and(|name| name == NAME)
}

/// Whether the container reads `DNSEndpoint` objects. `None` if the Deployment does not show its sources.
fn has_crd_source(container: &Value) -> Option<bool> {
    let words: Vec<&str> = items(container, "/command")
        .chain(items(container, "/args"))
        .filter_map(Value::as_str)
        .flat_map(|argument| argument.split(|c: char| c == '=' || c.is_whitespace()))
        .collect();
    let mut sources: Vec<&str> = words
        .iter()
        .zip(words.iter().skip(1))
        .filter_map(|(flag, value)| (*flag == "--source").then_some(*value))
        .collect();
    // The variable applies only without the flag, and has one source per line.
    if sources.is_empty() {
        let mut variables = items(container, "/env");
        let variable = variables.find(|one| one.get("name").is_some_and(|name| name == "EXTERNAL_DNS_SOURCE"))?;
        sources = variable.get("value")?.as_str()?.lines().collect();
    }
    let has_crd = sources.contains(&"crd");
    (has_crd || !sources.iter().any(|source| source.contains('$'))).then_some(has_crd)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::mock::{api_server, error_response};

    /// Sources are read from the flags or else the environment, and are unknown if they come from elsewhere.
    #[test]
    fn sources_are_read_in_every_form() {
        let env = json!([{ "name": "EXTERNAL_DNS_SOURCE", "value": "service\ncrd" }]);
        for (container, expected) in [
            (json!({ "args": ["--source=service", "--source=crd"] }), Some(true)),
            (json!({ "args": ["--source", "crd"] }), Some(true)),
            (json!({ "env": env }), Some(true)),
            (json!({ "args": ["--source=ingress"], "env": env }), Some(false)),
            (json!({ "args": ["--source=service", "--registry=crd"] }), Some(false)),
            (json!({ "args": ["--source=$(SOURCE)"] }), None),
            (json!({ "envFrom": [{ "configMapRef": { "name": "dns" } }] }), None),
        ] {
            assert_eq!(has_crd_source(&container), expected, "{container}");
        }
    }

    /// Without cluster-wide permissions the group's namespace is searched, and a provider webhook is not external-dns.
    #[tokio::test]
    async fn deployments_are_found_by_their_image() {
        let deployment = |name: &str, image: &str| {
            let container = json!({ "name": "main", "image": image, "args": ["--source=crd"] });
            json!({
                "metadata": { "name": name, "namespace": "shop" },
                "spec": { "template": { "spec": { "containers": [container] } } },
            })
        };
        let items = [
            deployment("dns", "registry.example.com/external-dns/external-dns:v0.19.0"),
            deployment("webhook", "registry.example.com/external-dns/external-dns-webhook:v1"),
        ];
        let own = json!({ "apiVersion": "apps/v1", "kind": "DeploymentList", "metadata": {}, "items": items });
        let server = api_server(vec![
            ("GET /apis/apps/v1/deployments", error_response(403)),
            ("GET /apis/apps/v1/namespaces/shop/deployments", own),
        ])
        .await;
        let expected = ExternalDns {
            namespace: "shop".to_owned(),
            name: "dns".to_owned(),
            has_crd_source: Some(true),
        };
        assert_eq!(list(&server, "shop").await.unwrap(), [expected]);
    }
}
