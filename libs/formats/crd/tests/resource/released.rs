//! The CRD accepts everything that the CRD of release 0.4.0 accepted. `golden/released-fields.json` has that release's
//! fields, without descriptions, and `golden/released-group.json` is an object that sets all of them.
#![expect(clippy::panic, reason = "a helper of a test fails by panicking")]

use std::collections::BTreeMap;

use bloodraven_crd::{MysqlFailoverGroupSpec, definition, read, status_value};
use serde_json::{Map, Value};

/// The schema of one field.
type Field = Map<String, Value>;

/// Collects the schema's fields by path.
fn collect_fields(path: &str, schema: &Value, found: &mut BTreeMap<String, Field>) {
    let own = schema
        .as_object()
        .unwrap_or_else(|| panic!("{path} is no schema: {schema}"));
    found.insert(path.to_owned(), own.clone());
    for (name, inner) in own.get("properties").and_then(Value::as_object).into_iter().flatten() {
        collect_fields(&format!("{path}/{name}"), inner, found);
    }
    for (inside, mark) in [("items", "[]"), ("additionalProperties", "{}")] {
        if let Some(inner) = own.get(inside).filter(|inner| inner.is_object()) {
            collect_fields(&format!("{path}/{mark}"), inner, found);
        }
    }
}

/// Schema keywords that must not change.
const UNCHANGED: [&str; 8] = [
    "type",
    "default",
    "format",
    "pattern",
    "anyOf",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-list-type",
    "x-kubernetes-list-map-keys",
];

/// Returns the reason, if any, why a value that was valid for the released field may be rejected or change meaning.
fn narrowing_reason(released: &Field, current: &Field) -> Option<String> {
    let number = |field: &Field, key| field.get(key).and_then(Value::as_f64);
    let list = |field: &Field, key| field.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    for key in UNCHANGED {
        if released.get(key) != current.get(key) {
            return Some(format!(
                "{key} was {:?} and is {:?}",
                released.get(key),
                current.get(key)
            ));
        }
    }
    let least = ["minimum", "minLength", "minItems"]
        .into_iter()
        .map(|key| (key, f64::NEG_INFINITY, 1.0));
    let most = ["maximum", "maxLength", "maxItems"]
        .into_iter()
        .map(|key| (key, f64::INFINITY, -1.0));
    for (key, without, sign) in least.chain(most) {
        let (before, now) = (
            number(released, key).unwrap_or(without),
            number(current, key).unwrap_or(without),
        );
        if now * sign > before * sign {
            return Some(format!("{key} was {before} and is {now}"));
        }
    }
    let values = list(current, "enum");
    if let Some(gone) = list(released, "enum")
        .iter()
        .find(|value| !values.is_empty() && !values.contains(value))
    {
        return Some(format!("{gone} is no longer a valid value"));
    }
    if !values.is_empty() && !released.contains_key("enum") {
        return Some("only some values are left".to_owned());
    }
    let required = list(released, "required");
    let added = list(current, "required")
        .into_iter()
        .find(|field| !required.contains(field));
    added.map(|field| format!("{field} has to be there"))
}

/// Every field of the release still exists and accepts at least the same values. spec: X-VER-01
#[test]
fn a_released_group_is_accepted() {
    let mut released: BTreeMap<String, Field> =
        serde_json::from_str(include_str!("../golden/released-fields.json")).unwrap();
    // The API server has stored these defaults in every released object, so those keep their meaning without them.
    for path in ["/spec/durability", "/spec/source/tls", "/spec/source/tls/mode"] {
        released.get_mut(path).unwrap().remove("default");
    }
    released
        .get_mut("/spec/source/tls")
        .unwrap()
        .insert("default".to_owned(), serde_json::json!({}));
    let definition = definition().unwrap();
    let schema = definition.pointer("/spec/versions/0/schema/openAPIV3Schema").unwrap();
    let mut current = BTreeMap::new();
    collect_fields("", schema, &mut current);
    let broken = released.iter().filter_map(|(path, field)| match current.get(path) {
        Some(now) => narrowing_reason(field, now).map(|why| format!("{path}: {why}")),
        None => Some(format!("{path} is gone")),
    });
    assert_eq!(broken.collect::<Vec<_>>(), [""; 0]);
    assert!(
        released.len() > 500,
        "the released fields are those of the whole definition"
    );
}

/// Every field of a released object is read, and written back unchanged. spec: X-VER-01
#[test]
fn a_released_group_round_trips() {
    let mut released: Value = serde_json::from_str(include_str!("../golden/released-group.json")).unwrap();
    let group = read(released.clone()).unwrap();
    assert_eq!(group.status.legacy_run, None);
    assert_eq!(status_value(&group.status).unwrap(), released["status"].take());
    let spec = MysqlFailoverGroupSpec::from(group.spec);
    assert_eq!(serde_json::to_value(spec).unwrap(), released["spec"].take());
}
