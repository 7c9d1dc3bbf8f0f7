//! Converts an object from the API server into a [`Group`].
//!
//! Every controller reads every version of every group, including during a write outage. To avoid copying or parsing
//! twice, the spec and status stay raw JSON until they are deserialised into their own types.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bloodraven_types::group::SpecProblem;
use bloodraven_types::{Group, GroupKey, GroupStatus, ObjectUid, ResourceVersion};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::resource::{MysqlFailoverGroup, MysqlFailoverGroupSpec};
use crate::status::StatusBlock;
use crate::validate::validate_group;

/// An error reading an object as a group.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A field does not match its type.
    #[error("{path}: {problem}")]
    Field {
        /// The field path, such as `spec.sites[0].port`.
        path: String,
        /// The deserialisation error.
        #[source]
        problem: serde_json::Error,
    },
    /// Metadata that every stored object has is missing.
    #[error("metadata.{0} is missing; the object did not come from an API server")]
    Metadata(&'static str),
}

/// An object whose spec and status are not parsed yet. Deferred parsing keeps one invalid object from failing a whole
/// list response.
#[derive(Clone, Debug, Deserialize)]
pub struct StoredGroup {
    /// The object's identity and annotations. Other metadata is dropped.
    #[serde(deserialize_with = "used_metadata")]
    pub metadata: ObjectMeta,
    /// The unparsed spec.
    pub spec: Option<Box<RawValue>>,
    /// The unparsed status.
    pub status: Option<Box<RawValue>>,
}

/// The metadata that a [`Group`] needs. `managedFields` is a quarter of an object and is skipped.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UsedMetadata {
    namespace: Option<String>,
    name: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
    annotations: Option<BTreeMap<String, String>>,
}

impl StoredGroup {
    /// Parses and validates the object.
    ///
    /// # Errors
    /// When a field cannot be parsed. The error has the path of the first such field.
    pub fn read(self) -> Result<Group, ReadError> {
        let metadata = self.metadata;
        let namespace = metadata.namespace.ok_or(ReadError::Metadata("namespace"))?;
        let name = metadata.name.ok_or(ReadError::Metadata("name"))?;
        let uid = metadata.uid.ok_or(ReadError::Metadata("uid"))?;
        let version = metadata
            .resource_version
            .ok_or(ReadError::Metadata("resourceVersion"))?;
        let spec = self.spec.as_deref().map_or("null", RawValue::get);
        let spec: MysqlFailoverGroupSpec = parse_field("spec", spec)?;
        let status = self
            .status
            .as_deref()
            .map(|status| StatusBlock::from_text(status.get()));
        let status = status.transpose().map_err(|problem| ReadError::Field {
            path: "status".to_owned(),
            problem,
        })?;
        let mut group = Group {
            key: GroupKey::new(namespace, name),
            uid: ObjectUid::new(uid),
            resource_version: ResourceVersion::new(version),
            generation: metadata.generation.unwrap_or_default(),
            annotations: metadata.annotations.unwrap_or_default(),
            spec: spec.into(),
            status: status.unwrap_or_default().0,
            holds: Vec::new(),
            problems: Vec::new(),
        };
        group.problems = validate_group(&group).into_iter().map(SpecProblem::from).collect();
        Ok(group)
    }
}

impl Resource for StoredGroup {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        MysqlFailoverGroup::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        MysqlFailoverGroup::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        MysqlFailoverGroup::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        MysqlFailoverGroup::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Parses and validates one object.
///
/// # Errors
/// When a field cannot be parsed. The error has the path of the first such field.
pub fn read(mut object: Value) -> Result<Group, ReadError> {
    let mut take = |name: &str| object.get_mut(name).map(Value::take).unwrap_or_default();
    let metadata: UsedMetadata = field("metadata", &take("metadata"))?;
    let mut text = |name: &str| {
        let part = Some(take(name)).filter(|part| !part.is_null());
        let text = part.as_ref().map(to_raw_value).transpose();
        text.map_err(|problem| ReadError::Field {
            path: name.to_owned(),
            problem,
        })
    };
    let stored = StoredGroup {
        metadata: metadata.into(),
        spec: text("spec")?,
        status: text("status")?,
    };
    stored.read()
}

fn parse_field<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, ReadError> {
    serde_json::from_str(text).or_else(|_| field(name, &parse_json(name, text)?))
}

fn parse_json(name: &str, text: &str) -> Result<Value, ReadError> {
    serde_json::from_str(text).map_err(|problem| ReadError::Field {
        path: name.to_owned(),
        problem,
    })
}

/// Deserialises one top-level field. The path of an error is found in a second pass, because tracking paths doubles the
/// parsing time.
fn field<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, ReadError> {
    T::deserialize(value).or_else(|_| {
        serde_path_to_error::deserialize(value).map_err(|error| {
            let path = match error.path().to_string().as_str() {
                "." => name.to_owned(),
                path => format!("{name}.{path}"),
            };
            let problem = error.into_inner();
            ReadError::Field { path, problem }
        })
    })
}

fn used_metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    UsedMetadata::deserialize(deserializer).map(ObjectMeta::from)
}

impl From<UsedMetadata> for ObjectMeta {
    fn from(used: UsedMetadata) -> Self {
        Self {
            namespace: used.namespace,
            name: used.name,
            uid: used.uid,
            resource_version: used.resource_version,
            generation: used.generation,
            annotations: used.annotations,
            ..Self::default()
        }
    }
}

/// Serialises the status for the API server.
///
/// # Errors
/// When serialisation fails, which the status types rule out.
pub fn status_value(status: &GroupStatus) -> Result<Value, serde_json::Error> {
    serde_json::to_value(StatusBlock(status.clone()))
}
