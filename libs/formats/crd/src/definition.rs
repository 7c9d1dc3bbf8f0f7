//! The CustomResourceDefinition: the schema that kube derives, made structural and extended with CEL rules.

use kube::CustomResourceExt;
use serde_json::{Map, Value, json};

use crate::resource::MysqlFailoverGroup;
use crate::rules::{DURATION_RULES, NODE_RULES};

/// The path of the generated CRD, relative to the repository root.
pub const CRD_FILE: &str = "k8s/crds/mysqlfailovergroups.shipstream.io.yaml";

/// The schema key for CEL rules.
const VALIDATIONS_KEY: &str = "x-kubernetes-validations";
/// The schema key that preserves unknown fields.
const PRESERVE_UNKNOWN_KEY: &str = "x-kubernetes-preserve-unknown-fields";
/// The schema key that controls field ownership within a map.
const MAP_TYPE: &str = "x-kubernetes-map-type";
/// The maximum length of a duration string. It bounds the estimated cost of a CEL rule.
const DURATION_LENGTH: u64 = 32;

/// An error generating the CRD. Only a change to the types can cause one.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    /// The derived CRD cannot be serialised as JSON.
    #[error("the definition cannot be serialised")]
    Json(#[from] serde_json::Error),
    /// The CRD cannot be serialised as YAML.
    #[error("the definition cannot be written as YAML")]
    Yaml(#[from] serde_saphyr::ser::Error),
    /// A rule names a field that the schema does not have.
    #[error("a rule refers to {0}, which is not in the schema")]
    NoSuchField(String),
}

/// Returns the CRD as JSON.
///
/// # Errors
/// When a rule names a field that the types do not have.
pub fn definition() -> Result<Value, DefinitionError> {
    let mut definition = serde_json::to_value(MysqlFailoverGroup::crd())?;
    let schema = definition
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema")
        .ok_or_else(|| DefinitionError::NoSuchField("openAPIV3Schema".to_owned()))?;
    normalize(schema);
    for duration in DURATION_RULES {
        let node = spec_node(schema, duration.path)?;
        node.insert("maxLength".to_owned(), json!(DURATION_LENGTH));
        add_rule(node, &duration.rule(), &duration.message());
    }
    for rule in NODE_RULES {
        add_rule(spec_node(schema, rule.path)?, rule.rule, rule.message);
    }
    constrain_sites(spec_node(schema, "sites")?)?;
    let status = schema
        .pointer_mut("/properties/status")
        .ok_or_else(|| DefinitionError::NoSuchField("status".to_owned()))?;
    // The API server must not add defaults to the status.
    walk(status, &mut |fields| {
        fields.remove("default");
    });
    remove_object_constraints(node(schema, "status.plannedFailover")?);
    // No controller applies the status field by field. Atomic ownership saves the API server a per-field
    // `managedFields` list, which is a quarter of the object and is compared on every status write during the write
    // outage.
    node(schema, "status")?.insert(MAP_TYPE.to_owned(), json!("atomic"));
    Ok(definition)
}

/// Returns the CRD as the YAML that is committed at [`CRD_FILE`].
///
/// # Errors
/// See [`definition`].
pub fn crd_yaml() -> Result<String, DefinitionError> {
    let yaml = serde_saphyr::to_string(&definition()?)?;
    Ok(format!(
        "# Generated from libs/formats/crd by `cargo xtask crd`; do not edit.\n{}\n",
        yaml.trim_end()
    ))
}

/// Removes the CEL rules from the CRD. API servers before 1.25 drop the rules on create, and fail a server-side apply
/// of a CRD that contains them.
pub fn without_rules(mut definition: Value) -> Value {
    walk(&mut definition, &mut |fields| {
        fields.remove(VALIDATIONS_KEY);
    });
    definition
}

/// Removes `nullable`, makes bounds integers, and replaces formats that Kubernetes does not know. No field
/// distinguishes `null` from absent, and rules can use `has` on a schema without `nullable`.
fn normalize(schema: &mut Value) {
    walk(schema, &mut |fields| {
        fields.remove("nullable");
        for key in ["minimum", "maximum"] {
            if let Some(bound) = fields.get(key).and_then(Value::as_f64) {
                fields.insert(key.to_owned(), json!(bound as i64));
            }
        }
        let format = match fields.get("format").and_then(Value::as_str) {
            Some("uint8" | "uint16") => "int32",
            Some("uint32" | "uint64") => "int64",
            Some(_) | None => return,
        };
        fields.insert("format".to_owned(), json!(format));
    });
}

/// Makes `sites` a list map keyed by name, so that every API server version enforces unique names. Also constrains
/// `lbIP` to an IP address.
fn constrain_sites(list: &mut Map<String, Value>) -> Result<(), DefinitionError> {
    list.insert("x-kubernetes-list-type".to_owned(), json!("map"));
    list.insert("x-kubernetes-list-map-keys".to_owned(), json!(["name"]));
    let address = list
        .get_mut("items")
        .and_then(|items| items.pointer_mut("/properties/lbIP"))
        .and_then(Value::as_object_mut)
        .ok_or_else(|| DefinitionError::NoSuchField("spec.sites[].lbIP".to_owned()))?;
    address.insert("maxLength".to_owned(), json!(45));
    address.insert("anyOf".to_owned(), json!([{ "format": "ipv4" }, { "format": "ipv6" }]));
    Ok(())
}

/// Removes the constraints from the run record's schema. A block written by an older version must not invalidate later
/// writes to the object (PF-DUR-10), and fields written by a newer version must be preserved.
fn remove_object_constraints(record: &mut Map<String, Value>) {
    record.insert(PRESERVE_UNKNOWN_KEY.to_owned(), json!(true));
    record.remove("required");
    let Some(properties) = record.get_mut("properties").and_then(Value::as_object_mut) else {
        return;
    };
    for field in properties.values_mut().filter_map(Value::as_object_mut) {
        remove_constraints(field);
    }
}

/// Removes the constraints from one field of the run record, recursively.
fn remove_constraints(schema: &mut Map<String, Value>) {
    if schema.contains_key("properties") {
        remove_object_constraints(schema);
        return;
    }
    schema.retain(|key, _| matches!(key.as_str(), "description" | "type" | "items"));
    if let Some(items) = schema.get_mut("items").and_then(Value::as_object_mut) {
        remove_constraints(items);
    }
}

fn spec_node<'a>(schema: &'a mut Value, path: &str) -> Result<&'a mut Map<String, Value>, DefinitionError> {
    if path.is_empty() {
        node(schema, "spec")
    } else {
        node(schema, &format!("spec.{path}"))
    }
}

fn node<'a>(schema: &'a mut Value, path: &str) -> Result<&'a mut Map<String, Value>, DefinitionError> {
    let pointer: String = path.split('.').map(|field| format!("/properties/{field}")).collect();
    schema
        .pointer_mut(&pointer)
        .and_then(Value::as_object_mut)
        .ok_or_else(|| DefinitionError::NoSuchField(path.to_owned()))
}

fn add_rule(node: &mut Map<String, Value>, rule: &str, message: &str) {
    let rules = node.entry(VALIDATIONS_KEY).or_insert_with(|| json!([]));
    if let Some(rules) = rules.as_array_mut() {
        rules.push(json!({ "rule": rule, "message": message }));
    }
}

fn walk(value: &mut Value, change: &mut impl FnMut(&mut Map<String, Value>)) {
    if let Some(list) = value.as_array_mut() {
        list.iter_mut().for_each(|item| walk(item, change));
    } else if let Some(fields) = value.as_object_mut() {
        change(fields);
        fields.values_mut().for_each(|item| walk(item, change));
    }
}
