//! The JSON Schemas of the messages: one for each kind, covering the envelope and the payload.

use std::collections::BTreeMap;

use bloodraven_types::{Command, Fact};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::codec::{Envelope, TYPE_PREFIX, schema_uri};
use super::message::{EmergencyRecord, GroupRecord};
use super::names::{EMERGENCY_PREFIX, Kind, RECORDS};
use super::subject::VERSION;

/// The schemas by file name, relative to `schemas/`. The committed files must match.
pub fn schemas() -> BTreeMap<String, Value> {
    Kind::ALL
        .iter()
        .map(|kind| (schema_file(*kind), schema(*kind)))
        .collect()
}

/// The file of a kind's schema, relative to `schemas/`.
pub(crate) fn schema_file(kind: Kind) -> String {
    format!("{VERSION}/{kind}.json")
}

fn schema(kind: Kind) -> Value {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let mut schema = Envelope::json_schema(&mut generator).to_value();
    let variants = match kind {
        Kind::Fact => tagged_variants::<Fact>(kind, &mut generator),
        Kind::Command => tagged_variants::<Command>(kind, &mut generator),
        Kind::Record => vec![
            record_variant::<GroupRecord>(false, &mut generator),
            record_variant::<EmergencyRecord>(true, &mut generator),
        ],
    };
    if let Some(object) = schema.as_object_mut() {
        object.insert(
            "$schema".to_owned(),
            json!("https://json-schema.org/draft/2020-12/schema"),
        );
        object.insert("$id".to_owned(), json!(schema_uri(kind)));
        object.insert("title".to_owned(), json!(format!("{kind} {VERSION}")));
        object.insert("description".to_owned(), json!(description(kind)));
        object.insert("oneOf".to_owned(), Value::Array(variants));
        object.insert("$defs".to_owned(), Value::Object(generator.take_definitions(true)));
    }
    schema
}

const fn description(kind: Kind) -> &'static str {
    match kind {
        Kind::Fact => "An observation or result that a controller reports. It is only a hint until it is recorded.",
        Kind::Command => "An action that a record requires of a controller. It is rejected if the record has changed.",
        Kind::Record => "A record that was committed to the group's status.",
    }
}

/// The domain enum serialises its name next to its data. On the wire, the name is in `type` instead.
fn tagged_variants<T: JsonSchema>(kind: Kind, generator: &mut SchemaGenerator) -> Vec<Value> {
    let tagged = T::json_schema(generator).to_value();
    let variants = tagged
        .get("oneOf")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    variants
        .into_iter()
        .map(|variant| {
            let at = |pointer| variant.pointer(pointer).cloned().unwrap_or_default();
            let name = at("/properties/name/const");
            let of_type = format!("{TYPE_PREFIX}.{VERSION}.{kind}.{}", name.as_str().unwrap_or_default());
            json!({
                "description": at("/description"),
                "properties": { "type": { "const": of_type }, "data": at("/properties/data") },
                "required": ["data"],
            })
        })
        .collect()
}

fn record_variant<T: JsonSchema>(of_emergency: bool, generator: &mut SchemaGenerator) -> Value {
    let types: Vec<_> = RECORDS
        .iter()
        .filter(|name| name.starts_with(EMERGENCY_PREFIX) == of_emergency)
        .map(|name| format!("{TYPE_PREFIX}.{VERSION}.{}.{name}", Kind::Record))
        .collect();
    let data = generator.subschema_for::<T>().to_value();
    json!({
        "description": "The last part of the type is the phase.",
        "properties": { "type": { "enum": types }, "data": data },
        "required": ["data"],
    })
}
