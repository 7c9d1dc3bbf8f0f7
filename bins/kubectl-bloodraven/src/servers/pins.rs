//! Chooses the CA with which each server is verified before it gets a password.
//!
//! ```text
//! --ssl-mode or --ssl-ca ─► the CA in spec.credentials.mysqlCASecret ─► the chart's CA ─► the CA pinned at the first contact
//! ```
//!
//! Pins are stored in `spec.credentials.mysqlCASecret`, from which the controllers and replicas use them too, or else in `GROUP-mysql-ca`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_mysql::{ClientTls, Pin};
use bloodraven_ports::ServerAddress;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::tls::{CA_KEY, PINNED_MODE_KEY, PINS_DIRECTORY_KEY, TlsMode, pin_key};
use bloodraven_types::{Group, kubectl};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::args::Access;
use super::certificate_secrets::{SecretLocation, entry};
use crate::cluster::api::ApiServer;
use crate::cluster::pods::mysql_pods;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The ways to do without a Secret or a pin.
const ALTERNATIVES: &str =
    "pass its CA with --ssl-ca, or send the password without verification with --ssl-mode required";

/// The TLS settings for a site, which this machine reaches at `address`.
pub(super) async fn choose_tls(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    site: &SiteSpec,
    address: &ServerAddress,
) -> Result<ClientTls, String> {
    match access.tls() {
        Some(explicit) => Ok(explicit),
        None => find_or_pin(server, group, access, site, address)
            .await
            .map_err(|error| match error.downcast_ref() {
                Some(bloodraven_mysql::PinError::Unreachable { .. }) => error.to_string(),
                Some(bloodraven_mysql::PinError::Unverifiable(_)) | None => {
                    format!("no password was sent: {error:#}; {ALTERNATIVES}")
                }
            }),
    }
}

fn named_secret(group: &Group) -> Option<&String> {
    group.spec.credentials.as_ref()?.mysql_ca_secret.as_ref()
}

fn verifying(mode: TlsMode, authority: String) -> ClientTls {
    ClientTls {
        ca_pem: Some(authority),
        ..ClientTls::new(mode, None)
    }
}

async fn find_or_pin(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    site: &SiteSpec,
    address: &ServerAddress,
) -> anyhow::Result<ClientTls> {
    let (namespace, owner) = (&group.key.namespace, &group.key.name);
    if named_secret(group).is_none() {
        let charts = SecretLocation::read(server, namespace, &format!("mysql-{owner}-{}-mysql", site.name)).await?;
        if let Some(authority) = charts.stored.and_then(|stored| entry(&stored, CA_KEY)) {
            return Ok(verifying(TlsMode::VerifyIdentity, authority));
        }
    }
    let name = named_secret(group)
        .cloned()
        .unwrap_or_else(|| format!("{owner}-mysql-ca"));
    let stored = SecretLocation::read(server, namespace, &name).await?.stored;
    let value = |key: &str| entry(stored.as_ref()?, key);
    let (key, known_mode) = (pin_key(&site.host, site.port), value(PINNED_MODE_KEY));
    if let (Some(given), None) = (value(CA_KEY), &known_mode) {
        return Ok(verifying(TlsMode::VerifyCa, given));
    }
    let known_mode = known_mode.map(|mode| TlsMode::of_pin(Some(&mode)));
    if let Some((authority, mode)) = value(&key).zip(known_mode) {
        let removal = json!({ "data": { key: null } });
        let removal = kubectl!(namespace, "patch", "secret", name, "--patch", removal);
        let advice = format!(
            "it does not match the CA that was pinned at the first contact. If you have replaced the server or its certificate, remove the pin and \
             then run prepare again. To remove it: {removal}"
        );
        return Ok(ClientTls {
            advice: Some(advice),
            ..verifying(mode, authority)
        });
    }

    let pin = Pin::find(address, &site.host, TIMEOUT).await?;
    // The controllers have one mode for all sites. A private CA needs no name, and MySQL's own certificates have none.
    let mode = if pin.is_public {
        TlsMode::VerifyIdentity
    } else {
        TlsMode::VerifyCa
    };
    ensure!(
        known_mode.is_none_or(|known| known == mode),
        "only some of the servers have a public CA, so none can be pinned for {}",
        site.name
    );
    if !access.stores_no_pins {
        let others = group
            .spec
            .sites
            .iter()
            .filter_map(|other| value(&pin_key(&other.host, other.port)));
        let all: BTreeSet<String> = others.chain([pin.authority.clone()]).collect();
        let secret = json!({
            "metadata": { "name": name, "resourceVersion": stored.as_ref().and_then(Secret::resource_version), "labels": { CREDENTIALS_LABEL: owner } },
            "stringData": { key: pin.authority, CA_KEY: String::from_iter(all), PINNED_MODE_KEY: mode.as_str() },
        });
        let api: Api<Secret> = Api::namespaced(server.client(), namespace);
        let written = match &stored {
            None => {
                api.create(&PostParams::default(), &serde_json::from_value(secret)?)
                    .await
            }
            Some(stored) => {
                ensure!(
                    stored.labels().get(CREDENTIALS_LABEL) == Some(owner),
                    "the Secret {name} is not labelled for this group"
                );
                api.patch(&name, &PatchParams::default(), &Patch::Merge(secret)).await
            }
        };
        written.with_context(|| format!("storing the server's CA in the Secret {name}"))?;
        eprintln!(
            "first contact with {}: its CA is now pinned in the Secret {name}",
            site.name
        );
    }
    Ok(verifying(mode, pin.authority))
}

/// Lets the replicas verify their source with the pinned CAs, once the pods of all sites have them.
pub(crate) async fn enable_for_replicas(server: &ApiServer, group: &Group) -> anyhow::Result<()> {
    let Some(name) = named_secret(group) else { return Ok(()) };
    let stored = SecretLocation::read(server, &group.key.namespace, name).await?.stored;
    if stored
        .is_none_or(|stored| entry(&stored, PINNED_MODE_KEY).is_none() || entry(&stored, PINS_DIRECTORY_KEY).is_some())
    {
        return Ok(());
    }
    let mut directories = BTreeSet::new();
    for (_, pods) in mysql_pods(server, group).await? {
        directories.insert(pods.iter().find_map(|pod| pod.mount_path(name)).map(str::to_owned));
    }
    if let [Some(directory)] = Vec::from_iter(directories).as_slice() {
        let api: Api<Secret> = Api::namespaced(server.client(), &group.key.namespace);
        let patch = Patch::Merge(json!({ "stringData": { PINS_DIRECTORY_KEY: directory } }));
        api.patch(name, &PatchParams::default(), &patch)
            .await
            .with_context(|| format!("writing the Secret {name}"))?;
        println!("from the next failover on, the replicas verify their source with the CAs in {directory}");
    }
    Ok(())
}
