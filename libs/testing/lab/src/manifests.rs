//! Applies the repository's Kubernetes manifests to the lab's API server by server-side apply, custom resource
//! definitions first, and lists the ServiceAccounts among them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::{Scope, oneshot};
use kube::runtime::wait::await_condition;
use kube::{Client, ResourceExt};
use serde_json::Value;

use crate::error::LabError;
use crate::files;

/// Field manager of everything the lab applies.
const FIELD_MANAGER: &str = "bloodraven-lab";
/// Time allowed for a CRD to become established.
const ESTABLISHED_TIMEOUT: Duration = Duration::from_secs(20);
/// The first Kubernetes minor version that evaluates validation rules. Older API servers reject them.
const FIRST_MINOR_WITH_RULES: u32 = 25;
/// Kinds that other objects refer to, in apply order. Unlisted kinds are applied last.
const APPLY_ORDER: &[&str] = &[
    "Namespace",
    "CustomResourceDefinition",
    "ServiceAccount",
    "ClusterRole",
    "Role",
];

/// A ServiceAccount by namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccountName {
    /// The ServiceAccount's namespace.
    pub namespace: String,
    /// The ServiceAccount's name.
    pub name: String,
}

/// One object of a manifest file.
struct Manifest {
    path: PathBuf,
    object: DynamicObject,
}

/// Applies all objects in the given files and directories and returns the ServiceAccounts among them. Objects without a namespace
/// go to `namespace`.
///
/// # Errors
/// `Manifest` if a file is not a valid manifest, `Kube` if the API server rejects an object.
pub async fn apply(client: &Client, dirs: &[PathBuf], namespace: &str) -> Result<Vec<AccountName>, LabError> {
    let mut manifests = Vec::new();
    for dir in dirs {
        manifests.extend(read_manifests(dir)?);
    }
    manifests.sort_by_key(|manifest| rank(&kind(&manifest.object)));
    let mut accounts = Vec::new();
    let mut definitions = Vec::new();
    let rules = manifests.is_empty() || supports_validation_rules(client).await?;
    let mut manifests = manifests.into_iter().peekable();
    while let Some(manifest) = manifests.next() {
        let kind = kind(&manifest.object);
        let Manifest { path, mut object } = manifest;
        if kind == "CustomResourceDefinition" {
            definitions.push(object.name_any());
            if !rules {
                strip_rules(&mut object.data);
            }
        }
        let object = apply_one(client, &path, object, namespace).await?;
        if kind == "ServiceAccount" {
            let namespace = object.namespace().unwrap_or_else(|| namespace.to_owned());
            accounts.push(AccountName {
                namespace,
                name: object.name_any(),
            });
        }
        let next_is_definition = manifests
            .peek()
            .is_some_and(|next| self::kind(&next.object) == "CustomResourceDefinition");
        if kind == "CustomResourceDefinition" && !next_is_definition {
            await_definitions(client, &definitions).await?;
        }
    }
    accounts.sort();
    Ok(accounts)
}

/// Applies one object and returns the stored version.
async fn apply_one(
    client: &Client,
    path: &Path,
    object: DynamicObject,
    namespace: &str,
) -> Result<DynamicObject, LabError> {
    let name = object.name_any();
    let kind = kind(&object);
    let doing = || format!("applying {kind} {name} of {}", path.display());
    let types = object.types.clone().unwrap_or_default();
    let kind = GroupVersionKind::try_from(&types).map_err(|error| LabError::kube(doing(), error))?;
    let (resource, capabilities) = oneshot::pinned_kind(client, &kind)
        .await
        .map_err(|error| LabError::kube(doing(), error))?;
    let api: Api<DynamicObject> = match capabilities.scope {
        Scope::Cluster => Api::all_with(client.clone(), &resource),
        Scope::Namespaced => {
            let namespace = object.namespace().unwrap_or_else(|| namespace.to_owned());
            Api::namespaced_with(client.clone(), &namespace, &resource)
        }
    };
    let params = PatchParams::apply(FIELD_MANAGER).force();
    api.patch(&name, &params, &Patch::Apply(&object))
        .await
        .map_err(|error| LabError::kube(doing(), error))
}

/// Waits until every CRD is established.
async fn await_definitions(client: &Client, names: &[String]) -> Result<(), LabError> {
    let api = Api::all_with(client.clone(), &ApiResource::erase::<CustomResourceDefinition>(&()));
    for name in names {
        let established = await_condition(api.clone(), name, is_established);
        let doing = || format!("waiting until {name} is established");
        tokio::time::timeout(ESTABLISHED_TIMEOUT, established)
            .await
            .map_err(|error| LabError::kube(doing(), error))?
            .map_err(|error| LabError::kube(doing(), error))?;
    }
    Ok(())
}

/// Reads the condition from untyped JSON, because the typed CRD deserializer would be compiled again for each binary.
fn is_established(definition: Option<&DynamicObject>) -> bool {
    let conditions = definition.and_then(|definition| definition.data.pointer("/status/conditions")?.as_array());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}

async fn supports_validation_rules(client: &Client) -> Result<bool, LabError> {
    let version = client
        .apiserver_version()
        .await
        .map_err(|error| LabError::kube("reading the server version", error))?;
    // Some providers report a minor version such as "25+".
    let minor: u32 = version.minor.trim_end_matches('+').parse().unwrap_or(u32::MAX);
    Ok(minor >= FIRST_MINOR_WITH_RULES)
}

/// Reads the objects of a YAML file, or of all those in a directory in file name order. A missing directory yields no
/// objects.
fn read_manifests(dir: &Path) -> Result<Vec<Manifest>, LabError> {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .chain([dir.to_owned()])
        .filter(|path| is_yaml(path))
        .collect();
    paths.sort();
    let mut manifests = Vec::new();
    for path in paths {
        for object in parse(&path, &files::read_text(&path)?)? {
            manifests.push(Manifest {
                path: path.clone(),
                object,
            });
        }
    }
    Ok(manifests)
}

fn is_yaml(path: &Path) -> bool {
    let hidden = path
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with('.'));
    let kustomization = path.file_stem().is_some_and(|stem| stem == "kustomization");
    !hidden && !kustomization && path.extension().is_some_and(|end| end == "yaml" || end == "yml")
}

/// Parses multi-document YAML into objects, skipping empty documents and flattening lists.
fn parse(path: &Path, text: &str) -> Result<Vec<DynamicObject>, LabError> {
    let wrong = |reason: String| LabError::Manifest {
        path: path.to_path_buf(),
        reason,
    };
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).map_err(|error| wrong(error.to_string()))?;
    let mut objects = Vec::new();
    for mut document in documents.into_iter().filter(|document| !document.is_null()) {
        let items = match document.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) => items,
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_)) | None => {
                vec![document]
            }
        };
        for item in items {
            objects.push(serde_json::from_value(item).map_err(|error| wrong(error.to_string()))?);
        }
    }
    Ok(objects)
}

fn kind(object: &DynamicObject) -> String {
    object
        .types
        .as_ref()
        .map(|types| types.kind.clone())
        .unwrap_or_default()
}

fn rank(kind: &str) -> usize {
    APPLY_ORDER
        .iter()
        .position(|known| *known == kind)
        .unwrap_or(APPLY_ORDER.len())
}

/// Removes the validation rules from a CRD. An old API server responds to them with status 500.
fn strip_rules(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("x-kubernetes-validations");
            fields.values_mut().for_each(strip_rules);
        }
        Value::Array(items) => items.iter_mut().for_each(strip_rules),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kube::ResourceExt;
    use serde_json::json;

    use super::{kind, parse, rank, strip_rules};

    /// Multiple documents and lists are flattened into objects, and empty documents are skipped.
    #[test]
    fn documents_and_lists_are_opened() {
        let text = "---\napiVersion: v1\nkind: ServiceAccount\nmetadata: {name: a}\n---\n---\napiVersion: v1\nkind: List\nitems:\n\
                    - {apiVersion: v1, kind: Namespace, metadata: {name: b}}\n";
        let objects = parse(Path::new("x.yaml"), text).unwrap();
        let names: Vec<_> = objects.iter().map(|object| (kind(object), object.name_any())).collect();
        assert_eq!(
            names,
            [
                ("ServiceAccount".to_owned(), "a".to_owned()),
                ("Namespace".to_owned(), "b".to_owned())
            ]
        );
        assert!(rank("Namespace") < rank("ServiceAccount") && rank("ServiceAccount") < rank("RoleBinding"));
    }

    /// The error for an invalid manifest includes the file's path.
    #[test]
    fn damaged_files_are_named() {
        let error = parse(Path::new("dir/x.yaml"), "a: [")
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(error.contains("dir/x.yaml"), "{error}");
    }

    /// Validation rules are removed at every depth, and nothing else changes.
    #[test]
    fn rules_are_stripped() {
        let mut schema = json!({"properties": {"a": {"x-kubernetes-validations": [{"rule": "x"}], "type": "string"}}});
        strip_rules(&mut schema);
        assert_eq!(schema, json!({"properties": {"a": {"type": "string"}}}));
    }
}
