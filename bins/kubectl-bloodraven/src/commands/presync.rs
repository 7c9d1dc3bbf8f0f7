//! `presync`: does in the cluster what a chart could not do, because Argo CD or `helm template` rendered it without one.
//!
//! ```text
//! check the render's assumptions about the installed release ─► add what each Secret lacks
//! ```
//!
//! The charts' `_shared.tpl` describes the plan, and has the same rules for Helm. No password or CA is ever replaced.

use std::collections::BTreeMap;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde::Deserialize;
use serde_json::json;

use crate::clock;
use crate::cluster::api::ApiServer;
use crate::output::exit::{self, report_error};
use crate::servers::certificate_secrets::{SecretLocation, entry};
use crate::servers::certificates::signing::{Certified, create_authority, sign_certificate};
use crate::servers::passwords::generate_password;

/// Argo CD would delete a Secret that has the release's labels, or that an earlier render contained.
const ARGO_ANNOTATIONS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
];

type Texts = BTreeMap<String, String>;

#[derive(Debug, Deserialize)]
struct Plan {
    assumptions: Vec<Assumption>,
    secrets: Vec<Generated>,
}

/// An API version, a resource, a name, a JSON pointer, and a text. It holds if that field exists, and contains the text.
#[derive(Debug, Deserialize)]
struct Fact(
    String,
    String,
    String,
    #[serde(default)] String,
    #[serde(default)] String,
);

#[derive(Debug, Deserialize)]
struct Assumption {
    when: Fact,
    /// One of these must hold then.
    then: Vec<Fact>,
    problem: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Generated {
    name: String,
    labels: Texts,
    annotations: Texts,
    passwords: Vec<String>,
    text: Texts,
    is_authority: bool,
    signer: Option<Signer>,
    hosts: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Signer {
    namespace: String,
    name: String,
}

/// Runs the plan. After an error other than a refusal, the Job runs it again.
pub(crate) async fn run(server: &ApiServer, plan: &str) -> anyhow::Result<u8> {
    let plan: Plan =
        serde_json::from_str(plan).context("parsing the chart's plan; use the image of the chart's release")?;
    let mut problems = Vec::new();
    for assumption in &plan.assumptions {
        if !assumption.holds(server).await? {
            problems.push(format!("\n  {}", assumption.problem));
        }
    }
    if !problems.is_empty() {
        let problem = format!(
            "nothing was changed, because these values do not fit what is installed:{}",
            problems.concat()
        );
        return Ok(report_error(exit::NOT_STARTED, &problem));
    }
    for secret in &plan.secrets {
        secret
            .complete(server)
            .await
            .with_context(|| format!("writing the Secret {}", secret.name))?;
    }
    Ok(exit::SUCCESS)
}

impl Fact {
    async fn holds(&self, server: &ApiServer) -> anyhow::Result<bool> {
        let Self(api_version, plural, name, pointer, text) = self;
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: api_version.clone(),
            kind: String::new(),
            plural: plural.clone(),
        };
        let api: Api<DynamicObject> = Api::namespaced_with(server.client(), server.namespace(), &resource);
        let object = match api.get(name).await {
            // The kind itself may be missing, while the controllers' chart is still being installed.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(false),
            found => serde_json::to_value(found.with_context(|| format!("reading {plural}/{name}"))?)?,
        };
        Ok(object
            .pointer(pointer)
            .is_some_and(|field| field.as_str().unwrap_or_default().contains(text)))
    }
}

impl Assumption {
    async fn holds(&self, server: &ApiServer) -> anyhow::Result<bool> {
        if !self.when.holds(server).await? {
            return Ok(true);
        }
        for fact in &self.then {
            if fact.holds(server).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Generated {
    /// Both writes are conditional, so two Jobs cannot replace each other's values.
    async fn complete(&self, server: &ApiServer) -> anyhow::Result<()> {
        let stored = SecretLocation::read(server, server.namespace(), &self.name)
            .await?
            .stored;
        let missing = self.missing_entries(server, stored.as_ref()).await?;
        let api: Api<Secret> = Api::namespaced(server.client(), server.namespace());
        let mut annotations = Texts::from(ARGO_ANNOTATIONS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        if let Some(stored) = stored {
            let metadata = json!({ "resourceVersion": stored.resource_version(), "annotations": annotations });
            let patch = Patch::Merge(json!({ "metadata": metadata, "stringData": missing }));
            api.patch(&self.name, &PatchParams::default(), &patch).await?;
        } else {
            annotations.extend(self.annotations.clone());
            let secret = json!({
                "metadata": { "name": self.name, "labels": self.labels, "annotations": annotations },
                "type": if self.passwords.is_empty() { "kubernetes.io/tls" } else { "Opaque" },
                "stringData": missing,
            });
            api.create(&PostParams::default(), &serde_json::from_value(secret)?)
                .await?;
        }
        if !missing.is_empty() {
            println!(
                "Secret {}: wrote {}",
                self.name,
                Vec::from_iter(missing.into_keys()).join(", ")
            );
        }
        Ok(())
    }

    async fn missing_entries(&self, server: &ApiServer, stored: Option<&Secret>) -> anyhow::Result<Texts> {
        let has = |key: &str| {
            stored
                .and_then(|stored| stored.data.as_ref()?.get(key))
                .is_some_and(|value| !value.0.is_empty())
        };
        let equals = |key: &str, value: &String| stored.and_then(|stored| entry(stored, key)).as_ref() == Some(value);
        let mut missing = self.text.clone();
        missing.retain(|key, value| !equals(key, value));
        for key in self.passwords.iter().filter(|key| !has(key)) {
            missing.insert(key.clone(), generate_password()?);
        }
        let has_pair = has("tls.crt") && has("tls.key");
        let made = match &self.signer {
            Some(signer) => {
                let signer = signer.read(server).await?;
                if has_pair && equals("ca.crt", &signer.certificate) {
                    return Ok(missing);
                }
                missing.insert("ca.crt".to_owned(), signer.certificate.clone());
                sign_certificate(clock::now(), &signer, &self.hosts)?
            }
            None if self.is_authority && !has_pair => create_authority(clock::now(), &self.name)?,
            None => return Ok(missing),
        };
        missing.extend([
            ("tls.crt".to_owned(), made.certificate),
            ("tls.key".to_owned(), made.key),
        ]);
        Ok(missing)
    }
}

impl Signer {
    async fn read(&self, server: &ApiServer) -> anyhow::Result<Certified> {
        let place = SecretLocation::read(server, &self.namespace, &self.name).await?;
        let pair = place
            .stored
            .as_ref()
            .and_then(|stored| entry(stored, "tls.crt").zip(entry(stored, "tls.key")));
        let (certificate, key) = pair.with_context(|| {
            format!(
                "the CA in {} is missing; install the bloodraven chart first",
                place.full_name()
            )
        })?;
        Ok(Certified { certificate, key })
    }
}
