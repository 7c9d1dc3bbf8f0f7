//! The documents of format 1. Buckets hold such documents, so the files in `format-1` must never change.

use bloodraven_archive::{Cause, Entry, FORMAT_VERSION, Manifest, Verification};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Each document is read and written without a change, and a field of a later release is ignored.
#[test]
fn format_1_is_stable() {
    assert_eq!(FORMAT_VERSION, 1);
    check::<Entry>(include_str!("format-1/first-entry.json"));
    check::<Entry>(include_str!("format-1/entry.json"));
    check::<Manifest>(include_str!("format-1/manifest.json"));
    check::<Verification>(include_str!("format-1/verification.json"));
    assert_eq!(
        json!([Cause::Start, Cause::Promotion, Cause::Gap, Cause::Break, Cause::Restore]),
        json!(["Start", "Promotion", "Gap", "Break", "Restore"])
    );
}

fn check<T: Serialize + DeserializeOwned>(text: &str) {
    let stored: Value = serde_json::from_str(text).unwrap();
    let mut extended = stored.clone();
    extended["addedLater"] = json!(true);
    assert_eq!(json!(serde_json::from_value::<T>(extended).unwrap()), stored);
}
