//! Finds the CA that signs a group's sidecar certificates, which must be the one that its controllers trust.

use anyhow::{Context, bail};
use bloodraven_types::Group;
use k8s_openapi::api::core::v1::Secret;

use super::certificate_secrets::{SecretLocation, entry};
use super::trust::TrustedCas;
use crate::cluster::api::ApiServer;

/// The name of the CA Secret and of the cert-manager Issuer that uses it. Matches the Helm chart.
pub(super) const CA_NAME: &str = "bloodraven-sidecar-authority";
/// The error message if the controllers' CA cannot be determined.
const UNKNOWN_CA_MESSAGE: &str =
    "cannot determine which CA the controllers trust; specify its Secret: --authority [NAMESPACE/]SECRET";

/// The Secret with the controllers' certificate, if the group has its own CA.
pub(super) fn own_controllers_secret(group: &Group) -> Option<&str> {
    group.spec.credentials.as_ref()?.sidecars_secret.as_deref()
}

/// Finds the signing CA. Installed controllers already have one and would reject certificates from any other.
pub(super) async fn find_signing_ca(
    server: &ApiServer,
    group: &Group,
    named: Option<&str>,
) -> anyhow::Result<SecretLocation> {
    let own = group.key.namespace.as_str();
    if let Some(named) = named {
        let (namespace, name) = named.split_once('/').unwrap_or((own, named));
        let place = SecretLocation::read(server, namespace, name).await?;
        if place.stored.is_none() {
            bail!("Secret {} not found (from --authority)", place.full_name());
        }
        return Ok(place);
    }
    if let Some(controllers) = own_controllers_secret(group) {
        let authority = SecretLocation::read(server, own, &format!("{}-sidecar-ca", group.key.name)).await?;
        if authority.stored.is_none() && SecretLocation::read(server, own, controllers).await?.stored.is_some() {
            bail!("the CA of Secret {controllers} was not found; specify its Secret: --authority SECRET");
        }
        return Ok(authority);
    }
    let here = SecretLocation::read(server, own, CA_NAME).await?;
    let Some(controllers) = server
        .find_controllers_namespace(own)
        .await
        .context(UNKNOWN_CA_MESSAGE)?
    else {
        return Ok(here);
    };
    let there = SecretLocation::read(server, &controllers, CA_NAME)
        .await
        .context(UNKNOWN_CA_MESSAGE)?;
    if let Some(trust) = TrustedCas::of_controllers(server, &controllers).await {
        return find_trusted_ca(server, &trust, here, there).await;
    }
    match (&here.stored, &there.stored) {
        (Some(one), Some(other)) if !is_same_ca(one, other) => bail!(
            "Secret {} holds a different CA than {} in the controllers' namespace; specify the one that they trust: \
             --authority NAMESPACE/SECRET",
            here.full_name(),
            there.full_name()
        ),
        (None, None) => bail!(
            "the CA of the controllers in namespace {controllers} was not found; specify its Secret: --authority \
             {controllers}/SECRET"
        ),
        (Some(_), Some(_) | None) => Ok(here),
        (None, Some(_)) => Ok(there),
    }
}

/// Finds the CA that the running controllers trust. A Secret with the default name may hold a different CA, because the
/// chart leaves it behind when a release is uninstalled.
async fn find_trusted_ca(
    server: &ApiServer,
    trust: &TrustedCas,
    here: SecretLocation,
    there: SecretLocation,
) -> anyhow::Result<SecretLocation> {
    let controllers = there.namespace.clone();
    let (mut mismatched, own) = (Vec::new(), here.namespace.clone());
    for place in [here, there] {
        match &place.stored {
            Some(stored) if trust.is_trusted(stored) => return Ok(place),
            Some(_) => mismatched.push(format!("Secret {}", place.full_name())),
            None => {}
        }
    }
    for namespace in [&own, &controllers] {
        if let Some(place) = trust.find_ca_secret(server, namespace).await {
            return Ok(place);
        }
    }
    mismatched.dedup();
    let left = if mismatched.is_empty() {
        String::new()
    } else {
        format!(
            "; {} holds a different certificate: either an uninstalled release left it behind, or it was renewed \
             after the controllers got their certificate and must be specified explicitly",
            mismatched.join(" and ")
        )
    };
    bail!(
        "the controllers trust the CA in Secret {}, but no Secret with its private key was found{left}. Specify that \
         Secret: --authority NAMESPACE/SECRET; or issue the sidecar certificates where the CA is and skip them here: \
         --certificates none",
        trust.secrets.join(" or ")
    )
}

/// Whether two Secrets hold the same CA. Compares the keys, because a CA keeps its key when it is renewed.
fn is_same_ca(one: &Secret, other: &Secret) -> bool {
    let key = entry(one, "tls.key");
    key.is_some() && key == entry(other, "tls.key")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::ByteString;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::mock::{api_server, error_response};
    use crate::fixture::Fixture;

    const LIST_ALL_LEASES: &str = "GET /apis/coordination.k8s.io/v1/leases";
    const GET_LOCAL_CA_SECRET: &str = "GET /api/v1/namespaces/default/secrets/bloodraven-sidecar-authority";
    const GET_CONTROLLERS_CA_SECRET: &str = "GET /api/v1/namespaces/ops/secrets/bloodraven-sidecar-authority";

    const PODS: &str = "GET /api/v1/namespaces/ops/pods";
    const TRUSTED: &str = "GET /api/v1/namespaces/ops/secrets/prod-bloodraven-controllers";
    const ALL: &str = "GET /api/v1/namespaces/ops/secrets";

    /// A Secret with this key, in base64.
    fn secret(key: &str) -> Value {
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "bloodraven-sidecar-authority" }, "data": { "tls.key": key } })
    }

    /// The leader election Leases of controllers in these namespaces.
    fn controller_leases(namespaces: &[&str]) -> Value {
        let lease =
            |of: &&str| json!({ "metadata": { "name": "bloodraven-topology-manager", "namespace": of }, "spec": {} });
        let leases: Vec<Value> = namespaces.iter().map(lease).collect();
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "LeaseList", "metadata": {}, "items": leases })
    }

    /// The controllers' CA is used, and no second CA is created or chosen. If it cannot be determined, the user must
    /// specify it.
    #[tokio::test]
    async fn the_controllers_ca_signs() {
        let (one, other) = (|| secret("b25l"), || secret("b3RoZXI="));
        let unseen = || (LIST_ALL_LEASES, error_response(403));
        let elsewhere = || (LIST_ALL_LEASES, controller_leases(&["ops"]));
        let (of_group, of_controllers) = (
            "default/bloodraven-sidecar-authority",
            "ops/bloodraven-sidecar-authority",
        );
        let cases = [
            (
                "no controllers",
                vec![(LIST_ALL_LEASES, controller_leases(&[]))],
                None,
                of_group,
            ),
            (
                "a misspelled name",
                vec![(GET_LOCAL_CA_SECRET, one())],
                Some("ops/mine"),
                "Secret ops/mine not found",
            ),
            (
                "a name",
                vec![unseen(), (GET_CONTROLLERS_CA_SECRET, one())],
                Some(of_controllers),
                of_controllers,
            ),
            (
                "no permission to list",
                vec![unseen()],
                None,
                "specify its Secret: --authority",
            ),
            (
                "the same with one here",
                vec![unseen(), (GET_LOCAL_CA_SECRET, one())],
                None,
                "specify its Secret: --authority",
            ),
            (
                "controllers elsewhere",
                vec![elsewhere(), (GET_CONTROLLERS_CA_SECRET, one())],
                None,
                of_controllers,
            ),
            (
                "controllers without one",
                vec![elsewhere()],
                None,
                "--authority ops/SECRET",
            ),
            (
                "one that was left here",
                vec![
                    elsewhere(),
                    (GET_LOCAL_CA_SECRET, one()),
                    (GET_CONTROLLERS_CA_SECRET, other()),
                ],
                None,
                "holds a different CA than ops/",
            ),
            (
                "one in both places",
                vec![
                    elsewhere(),
                    (GET_LOCAL_CA_SECRET, one()),
                    (GET_CONTROLLERS_CA_SECRET, one()),
                ],
                None,
                of_group,
            ),
        ];
        for (name, answers, named, expected) in cases {
            let server = api_server(answers).await;
            let said = match find_signing_ca(&server, &Fixture::idle().group(), named).await {
                Ok(place) => place.full_name(),
                Err(error) => format!("{error:#}"),
            };
            assert!(said.contains(expected), "{name}: {said}");
        }
    }
    /// A Secret with a PEM certificate under each of these keys.
    fn certificate_secret(name: &str, entries: &[(&str, &str)]) -> Value {
        let pem = |of: &str| format!("-----BEGIN CERTIFICATE-----\n{of}\n-----END CERTIFICATE-----\n");
        let data: Vec<(String, ByteString)> = entries
            .iter()
            .map(|(key, of)| ((*key).to_owned(), ByteString(pem(of).into())))
            .collect();
        let data: BTreeMap<String, ByteString> = data.into_iter().collect();
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data })
    }

    /// A CA that an uninstalled release left under the default name is not used. The running controllers' CA is found
    /// from the Secrets that their pods mount, or an error is returned.
    #[tokio::test]
    async fn a_leftover_ca_signs_nothing() {
        let volumes = json!([{ "name": "sidecars", "secret": { "secretName": "prod-bloodraven-controllers" } }]);
        let container = json!({ "name": "topology-manager", "command": ["/usr/bin/bloodraven-topology-manager"] });
        let pod = json!({ "metadata": {}, "spec": { "containers": [container], "volumes": volumes } });
        let pods = json!({ "apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod] });
        let left = || certificate_secret("bloodraven-sidecar-authority", &[("tls.crt", "old")]);
        let own = certificate_secret("prod-bloodraven-sidecar-authority", &[("tls.crt", "own")]);
        let all = json!({ "apiVersion": "v1", "kind": "SecretList", "metadata": {}, "items": [left(), own] });
        let running = || {
            let own = certificate_secret("prod-bloodraven-controllers", &[("tls.crt", "leaf"), ("ca.crt", "own")]);
            vec![
                (LIST_ALL_LEASES, controller_leases(&["ops"])),
                (PODS, pods.clone()),
                (TRUSTED, own),
            ]
        };
        let current = certificate_secret("bloodraven-sidecar-authority", &[("tls.crt", "own")]);
        let cases = [
            (
                "left beside the controllers",
                vec![(GET_CONTROLLERS_CA_SECRET, left()), (ALL, all.clone())],
                "ops/prod-bloodraven-sidecar-authority",
            ),
            (
                "left beside the group",
                vec![(GET_LOCAL_CA_SECRET, left()), (ALL, all)],
                "ops/prod-bloodraven-sidecar-authority",
            ),
            (
                "left beside the group, another in use",
                vec![(GET_LOCAL_CA_SECRET, left()), (GET_CONTROLLERS_CA_SECRET, current)],
                "ops/bloodraven-sidecar-authority",
            ),
            (
                "the controllers' is nowhere",
                vec![(GET_CONTROLLERS_CA_SECRET, left())],
                "Secret ops/bloodraven-sidecar-authority holds a different certificate",
            ),
        ];
        for (name, answers, expected) in cases {
            let server = api_server([running(), answers].concat()).await;
            let said = match find_signing_ca(&server, &Fixture::idle().group(), None).await {
                Ok(place) => place.full_name(),
                Err(error) => format!("{error:#}"),
            };
            assert!(said.contains(expected), "{name}: {said}");
        }
    }
}
