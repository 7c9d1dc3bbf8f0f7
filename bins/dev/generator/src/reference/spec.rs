//! The reference of a group's spec, from the schema of the CRD.

use anyhow::Context;
use serde_json::Value;

use super::{code, plain};

/// The generated file.
pub(super) const FILE: &str = "k8s/docs/6-reference/spec.md";

const INTRODUCTION: &str = "\
# Spec reference

The fields of a `MysqlFailoverGroup` (`shipstream.io/v1alpha1`). `cargo xtask reference` generates this page from the CRD; do not edit it. Durations are
strings such as `500ms`, `30s` or `5m`.

| Field | Type | Default | Description |
| --- | --- | --- | --- |
";

/// The page.
pub(super) fn page() -> anyhow::Result<String> {
    let definition = bloodraven_crd::definition()?;
    let spec = definition.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec");
    let mut page = INTRODUCTION.to_owned();
    add_fields(&mut page, "", spec.context("the CRD has no spec")?);
    Ok(page)
}

fn add_fields(page: &mut String, prefix: &str, object: &Value) {
    let required = object.get("required").and_then(Value::as_array);
    for (name, field) in object
        .get("properties")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        let default = match field.get("default") {
            // The fields of an object have their own rows.
            Some(Value::Object(_) | Value::Null) => String::new(),
            Some(Value::String(text)) => code(text),
            Some(value) => code(&value.to_string()),
            None if required.is_some_and(|names| names.iter().any(|one| one == name)) => "required".to_owned(),
            None => String::new(),
        };
        let description = field.get("description").and_then(Value::as_str).unwrap_or_default();
        let description = description.split_whitespace().collect::<Vec<_>>().join(" ");
        let cells = [
            code(&format!("{prefix}{name}")),
            type_of(field),
            default,
            plain(&description),
        ];
        page.extend(["| ", &cells.map(|cell| cell.replace('|', "\\|")).join(" | "), " |\n"]);
        match field.get("items") {
            Some(items) => add_fields(page, &format!("{prefix}{name}[]."), items),
            None => add_fields(page, &format!("{prefix}{name}."), field),
        }
    }
}

fn type_of(field: &Value) -> String {
    if let Some(values) = field.get("enum").and_then(Value::as_array) {
        let values: Vec<String> = values.iter().filter_map(Value::as_str).map(code).collect();
        return values.join(", ");
    }
    if let Some(items) = field.get("items") {
        return format!("list of {}", type_of(items));
    }
    if let Some(values) = field.get("additionalProperties") {
        return format!("map of {}", type_of(values));
    }
    let name = field.get("type").and_then(Value::as_str).unwrap_or_default();
    match (
        field.get("minimum").and_then(Value::as_f64),
        field.get("maximum").and_then(Value::as_f64),
    ) {
        (Some(minimum), Some(maximum)) => format!("{name}, {minimum} to {maximum}"),
        _ => name.to_owned(),
    }
}
