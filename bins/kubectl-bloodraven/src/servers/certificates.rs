//! Plans the certificates with which a group's sidecars and controllers authenticate each other, as Secrets or as
//! cert-manager objects.
//!
//! ```text
//! existing Secrets ─► check and sign ─► print the objects ─► write them
//! ```

pub(crate) mod signing;

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use bloodraven_types::{Group, names};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams, TypeMeta};
use kube::core::GroupVersionKind;
use serde_json::{Value, json};

use self::signing::{Certified, Issue, Made, Order, Outcome, Wanted, issue_certificates};
use super::args::{Certificates, Issuing};
use super::ca::{find_signing_ca, own_controllers_secret};
use super::certificate_secrets::{SecretLocation, entry};
use super::connections::Sites;
use crate::clock;
use crate::cluster::api::ApiServer;
use crate::cluster::pods::site_pods;

/// The controllers' Secret, which the chart accepts as `certificates.existingSecret`.
const CONTROLLERS_SECRET: &str = "bloodraven-controllers";
/// The label on objects that this plugin created.
const MANAGED_BY_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "kubectl-bloodraven");
/// The placeholder for a private key in printed objects.
const REDACTED: &str = "(redacted)";

/// The objects to write. They contain private keys, so this type does not implement `Debug`.
#[derive(Default)]
pub(crate) struct CertificatePlan {
    objects: Vec<Object>,
    /// Problems that need manual action.
    notes: Vec<String>,
}

struct Object {
    /// The reason for writing the object.
    why: String,
    /// The whole object, with private keys in `stringData`.
    content: Value,
    /// The resource version to replace, or `None` to create the object.
    replaces_version: Option<String>,
}

/// Plans the certificates that are missing or expire soon. An error becomes a note, so that it does not block the rest
/// of `prepare`.
pub(crate) async fn plan(server: &ApiServer, group: &Group, options: &Issuing, sites: &Sites) -> CertificatePlan {
    if !group.spec.write_lease.enabled || options.certificates == Certificates::None {
        return CertificatePlan::default();
    }
    try_plan(server, group, options, sites)
        .await
        .unwrap_or_else(|error| CertificatePlan {
            notes: vec![format!("{error:#}")],
            ..CertificatePlan::default()
        })
}

async fn try_plan(
    server: &ApiServer,
    group: &Group,
    options: &Issuing,
    sites: &Sites,
) -> anyhow::Result<CertificatePlan> {
    let wanted = required_certificates(server, group, sites).await?;
    if wanted.is_empty() {
        return Ok(CertificatePlan::default());
    }
    let authority = find_signing_ca(server, group, options.authority.as_deref()).await?;
    let present = authority.stored.as_ref().and_then(read_key_pair);
    if authority.stored.is_some() && present.is_none() {
        bail!(
            "Secret {} does not contain a CA (tls.crt and tls.key)",
            authority.full_name()
        );
    }
    let is_own = authority.stored.as_ref().is_none_or(is_own);
    let mut all = wanted;
    if let Some(name) = own_controllers_secret(group) {
        let place = SecretLocation::read(server, &group.key.namespace, name).await?;
        all.push((names::CONTROLLER_CERTIFICATE.to_owned(), place));
    } else if is_own {
        // The plugin manages the shared certificate only if it also manages the CA.
        let place = SecretLocation::read(server, &authority.namespace, CONTROLLERS_SECRET).await?;
        all.push((names::CONTROLLER_CERTIFICATE.to_owned(), place));
    }
    let mut asked: Vec<Wanted> = all
        .iter()
        .map(|(name, place)| certificate_request(name, place))
        .collect();
    // An external CA is not renewed here, but it is included so that its expiry is checked.
    asked.extend((!is_own).then(|| certificate_request(&authority.name, &authority)));
    let order = Order {
        now: clock::now(),
        authority: present,
        is_own,
        wanted: asked,
    };
    let mut issue = issue_certificates(&order)?;
    let mut planned = CertificatePlan::default();
    if !is_own && let Some(Outcome::Left(ends)) = issue.certificates.pop() {
        planned.notes.push(format!(
            "Secret {} holds the signing CA: {ends}, and so does every certificate that it signed. Renew it at its \
             source, delete the Secrets with its certificates, and run prepare again",
            authority.full_name()
        ));
    }
    let by_manager = options.certificates == Certificates::CertManager;
    let to_manager = planned.record_issue(issue, &authority, all, by_manager);
    if !to_manager.is_empty() {
        let missing = missing_cert_manager_objects(server, group, &authority, &to_manager).await?;
        planned.objects.extend(missing);
    }
    planned
        .objects
        .iter_mut()
        .for_each(|object| object.label_own_credentials(group));
    Ok(planned)
}

/// Builds the request for one certificate. An existing Secret is passed on even if it is incomplete, so that it is not
/// mistaken for a missing one.
fn certificate_request(name: &str, place: &SecretLocation) -> Wanted {
    let present = |stored: &Secret| {
        let text = |key: &str| entry(stored, key).unwrap_or_default();
        let certified = Certified {
            certificate: text("tls.crt"),
            key: text("tls.key"),
        };
        (certified, text("ca.crt"))
    };
    Wanted {
        name: name.to_owned(),
        present: place.stored.as_ref().map(present),
    }
}

/// The cert-manager objects that do not exist yet.
async fn missing_cert_manager_objects(
    server: &ApiServer,
    group: &Group,
    authority: &SecretLocation,
    all: &[(String, SecretLocation)],
) -> anyhow::Result<Vec<Object>> {
    if authority.namespace != group.key.namespace {
        bail!(
            "cert-manager needs a CA in the group's namespace, but {} is in another",
            authority.full_name()
        );
    }
    let mut missing = Vec::new();
    for object in cert_manager_objects(&group.key.namespace, &authority.name, all) {
        if !object.exists(server).await? {
            missing.push(object);
        }
    }
    Ok(missing)
}

/// The certificate name and the Secret of each sidecar whose certificate the plugin manages.
async fn required_certificates(
    server: &ApiServer,
    group: &Group,
    sites: &Sites,
) -> anyhow::Result<Vec<(String, SecretLocation)>> {
    let (of, namespace) = (&group.key.name, &group.key.namespace);
    let wanted = try_join_all(group.spec.sites.iter().map(async |site| {
        let place = SecretLocation::read(server, namespace, &format!("{of}-{}-sidecar", site.name)).await?;
        let runs = sites.facts.get(&site.name).is_some_and(|facts| facts.has_sidecar);
        let pods = site_pods(server, group, &site.name, "mysql", &site.pod_selector).await;
        let is_external = (place.has_external_certificate(server, &pods.unwrap_or_default(), runs)).await?;
        anyhow::Ok((!is_external).then(|| (names::sidecar_certificate(&group.key, &site.name), place)))
    }));
    Ok(wanted.await?.into_iter().flatten().collect())
}

impl SecretLocation {
    /// Builds the Secret for a new certificate, with the trusted CA certificate if one is given.
    fn secret(&self, made: Made, trusted: Option<&str>) -> Object {
        let Certified { certificate, key } = made.certified;
        let mut entries = BTreeMap::from([("tls.crt", certificate), ("tls.key", key)]);
        entries.extend(trusted.map(|trusted| ("ca.crt", trusted.to_owned())));
        let version = |stored: &Secret| stored.metadata.resource_version.clone();
        let kind = self.stored.as_ref().and_then(|stored| stored.type_.clone());
        Object {
            why: made.why,
            replaces_version: self.stored.as_ref().and_then(version),
            content: json!({
                "apiVersion": "v1",
                "kind": "Secret",
                "type": kind.unwrap_or_else(|| "kubernetes.io/tls".to_owned()),
                "metadata": { "name": self.name, "namespace": self.namespace, "labels": { MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 } },
                "stringData": entries,
            }),
        }
    }
}

fn is_own(secret: &Secret) -> bool {
    let labels = secret.metadata.labels.as_ref();
    labels
        .and_then(|labels| labels.get(MANAGED_BY_LABEL.0))
        .is_some_and(|by| by == MANAGED_BY_LABEL.1)
}

fn read_key_pair(secret: &Secret) -> Option<Certified> {
    Some(Certified {
        certificate: entry(secret, "tls.crt")?,
        key: entry(secret, "tls.key")?,
    })
}

/// Builds the cert-manager Issuer for the CA, and a Certificate for each name.
fn cert_manager_objects(namespace: &str, authority: &str, wanted: &[(String, SecretLocation)]) -> Vec<Object> {
    let object = |kind: &str, name: &str, spec: Value| Object {
        why: "does not exist".to_owned(),
        replaces_version: None,
        content: json!({
            "apiVersion": "cert-manager.io/v1",
            "kind": kind,
            "metadata": { "name": name, "namespace": namespace, "labels": { MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 } },
            "spec": spec,
        }),
    };
    let issuer = object("Issuer", authority, json!({ "ca": { "secretName": authority } }));
    let certificates = wanted.iter().map(|(name, place)| {
        let spec = json!({
            "secretName": place.name,
            "dnsNames": [name],
            "usages": ["digital signature", "server auth", "client auth"],
            "duration": "2160h",
            "privateKey": { "algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always" },
            "issuerRef": { "name": authority },
        });
        object("Certificate", &place.name, spec)
    });
    std::iter::once(issuer).chain(certificates).collect()
}

impl CertificatePlan {
    /// Records the outcome for each Secret, and returns the Secrets that cert-manager should fill.
    fn record_issue(
        &mut self,
        issue: Issue,
        authority: &SecretLocation,
        all: Vec<(String, SecretLocation)>,
        by_manager: bool,
    ) -> Vec<(String, SecretLocation)> {
        self.objects
            .extend(issue.authority.map(|made| authority.secret(made, None)));
        let mut to_manager = Vec::new();
        for ((name, place), outcome) in all.into_iter().zip(issue.certificates) {
            match outcome {
                Outcome::Left(why) => self.notes.push(format!(
                    "Secret {} was not changed: {why}; if it is no longer needed, delete it and run prepare again",
                    place.full_name()
                )),
                Outcome::Sound | Outcome::Made(_) if by_manager => to_manager.push((name, place)),
                Outcome::Sound => {}
                Outcome::Made(made) => self.objects.push(place.secret(made, Some(&issue.trusted))),
            }
        }
        to_manager
    }

    /// Whether there are no objects to write.
    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Renders one line per object and, if `whole` is set, the objects without their private keys.
    pub(crate) fn render(&self, whole: bool) -> anyhow::Result<String> {
        let mut text = String::new();
        if !self.is_empty() {
            text.push_str("\nsidecar certificate objects to write:\n");
        }
        for object in &self.objects {
            text.push_str(&format!("  {}: {}\n", object.title(), object.why));
        }
        for object in self.objects.iter().filter(|_| whole) {
            text.push_str(&format!("---\n{}", serde_saphyr::to_string(&object.without_key())?));
        }
        for note in &self.notes {
            text.push_str(&format!(
                "\nmanual action needed for the sidecar certificates: {note}\n"
            ));
        }
        Ok(text)
    }

    /// Writes the objects and returns whether all were written. A failure is not an error, so that a user who may not
    /// write Secrets can still prepare the servers. Stops at the first failure, because that object may be the CA of
    /// the rest.
    pub(crate) async fn apply(&self, server: &ApiServer) -> bool {
        for object in &self.objects {
            let title = object.title();
            if let Err(error) = object.write(server).await {
                eprintln!("{title} was not written; running prepare again resumes from here: {error:#}");
                return false;
            }
            println!("wrote {title}");
        }
        true
    }
}

impl Object {
    /// Labels the Secret in `spec.credentials.sidecarsSecret`, or has cert-manager label it.
    fn label_own_credentials(&mut self, group: &Group) {
        if own_controllers_secret(group) != Some(self.text("/metadata/name")) {
            return;
        }
        let (label, owner) = (names::CREDENTIALS_LABEL, &group.key.name);
        let (pointer, key, value) = match self.text("/kind") {
            "Certificate" => ("/spec", "secretTemplate", json!({ "labels": { label: owner } })),
            _ => ("/metadata/labels", label, json!(owner)),
        };
        if let Some(fields) = self.content.pointer_mut(pointer).and_then(Value::as_object_mut) {
            fields.insert(key.to_owned(), value);
        }
    }

    fn text(&self, pointer: &str) -> &str {
        self.content
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    fn title(&self) -> String {
        format!(
            "{} {}/{}",
            self.text("/kind"),
            self.text("/metadata/namespace"),
            self.text("/metadata/name")
        )
    }

    fn without_key(&self) -> Value {
        let mut content = self.content.clone();
        if let Some(key) = content.pointer_mut("/stringData/tls.key") {
            *key = json!(REDACTED);
        }
        content
    }

    fn api(&self, server: &ApiServer) -> Api<DynamicObject> {
        let types = TypeMeta {
            api_version: self.text("/apiVersion").to_owned(),
            kind: self.text("/kind").to_owned(),
        };
        let plural = format!("{}s", types.kind.to_lowercase());
        let (group, version) = types.api_version.split_once('/').unwrap_or(("", &types.api_version));
        let kind = GroupVersionKind::gvk(group, version, &types.kind);
        let resource = ApiResource::from_gvk_with_plural(&kind, &plural);
        Api::namespaced_with(server.client(), self.text("/metadata/namespace"), &resource)
    }

    async fn exists(&self, server: &ApiServer) -> anyhow::Result<bool> {
        let found = self.api(server).get_opt(self.text("/metadata/name")).await;
        Ok(found.with_context(|| format!("reading {}", self.title()))?.is_some())
    }

    /// A patch that replaces the Secret's data, conditional on the version that was checked. Other fields are
    /// unchanged.
    fn data_patch(&self, replaces_version: &str) -> Value {
        json!({ "metadata": { "resourceVersion": replaces_version }, "stringData": self.content.pointer("/stringData") })
    }

    async fn write(&self, server: &ApiServer) -> anyhow::Result<()> {
        let (api, manager) = (self.api(server), Some(MANAGED_BY_LABEL.1.to_owned()));
        let written = match &self.replaces_version {
            None => {
                let params = PostParams {
                    field_manager: manager,
                    ..PostParams::default()
                };
                let object: DynamicObject = serde_json::from_value(self.content.clone())?;
                api.create(&params, &object).await
            }
            Some(replaces_version) => {
                let params = PatchParams {
                    field_manager: manager,
                    ..PatchParams::default()
                };
                let change = Patch::Merge(self.data_patch(replaces_version));
                api.patch(self.text("/metadata/name"), &params, &change).await
            }
        };
        match written {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.is_not_found() && self.replaces_version.is_none() => {
                bail!(
                    "the API server has no {} CRD; is cert-manager installed?",
                    self.text("/kind")
                )
            }
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests;
