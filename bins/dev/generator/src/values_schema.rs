//! The schema of the `mysql-group` chart's value `spec`, which follows the CRD.
//!
//! The API server drops a field that it does not know, so a misspelt one would silently leave its default in effect.

use anyhow::Context;
use bloodraven_tasks::Workspace;
use serde_json::{Map, Value, json};

pub(crate) const FILE: &str = "k8s/charts/mysql-group/values.schema.json";
const START: &str = "\n    \"spec\": ";
const END: &str = "\n    }";
/// The chart sets these fields, and its own error names the values to use instead.
const SET_BY_CHART: [&str; 2] = ["credentials", "sites"];

/// The file with the current schema of `spec`. The rest is written by hand, and keeps its order.
pub(crate) fn generate(workspace: &Workspace) -> anyhow::Result<String> {
    let definition = bloodraven_crd::definition()?;
    let spec = definition.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec");
    let mut schema = convert(spec.context("finding the spec in the CRD")?);
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        fields.extend(SET_BY_CHART.map(|name| (name.to_owned(), json!(true))));
    }
    let text = std::fs::read_to_string(workspace.path(FILE)).with_context(|| format!("reading {FILE}"))?;
    let parts = text
        .split_once(START)
        .and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = parts.with_context(|| format!("finding the value spec in {FILE}"))?;
    let schema = serde_json::to_string_pretty(&schema)?.replace('\n', "\n    ");
    Ok(format!("{before}{START}{schema}{after}"))
}

/// Keeps the names and the choices. The API server reports other mistakes itself, and the chart adds the required fields.
fn convert(schema: &Value) -> Value {
    let mut converted = Map::new();
    if let Some(Value::Object(fields)) = schema.get("properties") {
        let fields = fields.iter().map(|(name, field)| (name.clone(), convert(field)));
        converted.insert("properties".to_owned(), Value::Object(fields.collect()));
        converted.insert("additionalProperties".to_owned(), json!(false));
        // In Helm's values, null removes a field.
        converted.insert("type".to_owned(), json!(["object", "null"]));
    }
    if let Some(Value::Array(choices)) = schema.get("enum") {
        converted.insert(
            "enum".to_owned(),
            choices.iter().cloned().chain([Value::Null]).collect(),
        );
    }
    if let Some(items) = schema.get("items") {
        converted.insert("items".to_owned(), convert(items));
    }
    Value::Object(converted)
}
