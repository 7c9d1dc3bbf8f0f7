//! Merges the partial revokes of an account, which `mysql.user` has in `user_attributes`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Row;

pub(super) const COLUMN: &str = "user_attributes";
const KEY: &str = "Restrictions";

/// The global privileges that do not apply to one schema.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Restriction {
    database: String,
    privileges: BTreeSet<String>,
}

/// Returns the current attributes, with the revokes of the access that neither row allows.
pub(super) fn merge_attributes(restored: &Row, current: &Row) -> Result<Option<String>> {
    let ((_, old), (mut attributes, new)) = (parse(restored)?, parse(current)?);
    let mut merged = BTreeMap::<_, BTreeSet<_>>::new();
    for (own, other, other_row) in [(&old, &new, current), (&new, &old, restored)] {
        for revoke @ (database, privilege) in own {
            if other.contains(revoke) || !has_global(other_row, privilege) {
                merged.entry(database.clone()).or_default().insert(privilege.clone());
            }
        }
    }
    if !merged.is_empty() {
        let list = Vec::from_iter(
            merged
                .into_iter()
                .map(|(database, privileges)| Restriction { database, privileges }),
        );
        attributes.insert(KEY.to_owned(), serde_json::to_value(list)?);
    }
    Ok((!attributes.is_empty()).then(|| Value::Object(attributes).to_string()))
}

/// The schema and the privilege of each revoke.
type Revokes = BTreeSet<(String, String)>;

/// Separates the revokes from the other attributes.
fn parse(row: &Row) -> Result<(Map<String, Value>, Revokes)> {
    let text = row.get(COLUMN).and_then(Option::as_deref).unwrap_or("{}");
    // The parser's error could quote a secondary password's hash.
    let mut attributes: Map<_, _> = serde_json::from_str(text)
        .ok()
        .context("mysql.user has invalid attributes")?;
    let list: Option<Vec<Restriction>> = serde_json::from_value(attributes.remove(KEY).unwrap_or_default())?;
    let revokes = list
        .into_iter()
        .flatten()
        .flat_map(|one| std::iter::repeat(one.database).zip(one.privileges));
    Ok((attributes, revokes.collect()))
}

fn has_global(row: &Row, privilege: &str) -> bool {
    let name = privilege
        .to_lowercase()
        .replace("temporary tables", "tmp table")
        .replace(' ', "_");
    row.get(&format!("{name}_priv")).and_then(Option::as_deref) == Some("Y")
}
