//! The Helm values that make a group behave like its source.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// One value that removes an obstacle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// An entry of `mysql.settings`.
    Setting(String, String),
    /// The variable `TZ` of the servers' containers.
    HostTimeZone(String),
    /// `encryption.keySecret`.
    Encryption,
    /// `mysql.image.tag`.
    Release(String),
}

/// Formats the values as YAML. Every text is quoted, because Helm reads `ON` as a boolean and a long number as a float.
pub(crate) fn render<'a>(remedies: impl IntoIterator<Item = &'a Remedy>) -> String {
    let (mut settings, mut mysql, mut encryption) = (BTreeMap::new(), BTreeMap::new(), "");
    for remedy in remedies {
        match remedy {
            Remedy::Setting(name, value) => drop(settings.insert(name, Value::from(for_option_file(value)))),
            Remedy::HostTimeZone(zone) => {
                drop(mysql.insert("extraEnv", format!("[{{name: TZ, value: {}}}]", json!(zone))))
            }
            Remedy::Release(tag) => drop(mysql.insert("image", format!("{{tag: {}}}", json!(tag)))),
            Remedy::Encryption => {
                encryption = "encryption:\n  keySecret: mysql-keys  # Create it as encryption.md describes.\n"
            }
        }
    }
    let mut lines = String::from_iter(mysql.iter().map(|(key, value)| format!("  {key}: {value}\n")));
    if !settings.is_empty() {
        lines.push_str("  settings:\n");
        lines.extend(settings.iter().map(|(name, value)| format!("    {name}: {value}\n")));
    }
    let heading = if lines.is_empty() { "" } else { "mysql:\n" };
    format!("{heading}{lines}{encryption}")
}

/// The chart writes a value into an option file as it is.
fn for_option_file(value: &str) -> String {
    if !value.contains(['#', '\\', '"', '\'', '\n', '\r']) && value.trim() == value {
        return value.to_owned();
    }
    let escaped = value.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', r"\n").replace('\r', r"\r"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are valid YAML in which every setting is text that an option file keeps whole.
    #[test]
    fn settings_survive_yaml_and_the_option_file() {
        let setting = |name: &str, value: &str| Remedy::Setting(name.to_owned(), value.to_owned());
        let remedies = [
            setting("local_infile", "ON"),
            setting("init_connect", "SET @a = \"#\""),
            Remedy::HostTimeZone("<+09>-9".to_owned()),
        ];
        let values: Value = serde_saphyr::from_str(&render(&remedies)).unwrap();
        let settings = json!({ "local_infile": "ON", "init_connect": r##""SET @a = \"#\"""## });
        let expected = json!({ "settings": settings, "extraEnv": [{ "name": "TZ", "value": "<+09>-9" }] });
        assert_eq!(values, json!({ "mysql": expected }));
        assert_eq!(render([]), "");
    }
}
