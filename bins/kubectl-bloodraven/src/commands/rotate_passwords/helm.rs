//! Updates the copies of a Secret in the history of its Helm release.
//!
//! A rollback applies the stored manifest of an earlier revision, and a failed `helm upgrade --atomic` rolls back. With the old
//! passwords in that manifest, it would lock the controllers out of the servers.

use std::collections::BTreeMap;
use std::io::Write as _;

use anyhow::Context as _;
use data_encoding::BASE64;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use crate::cluster::api::ApiServer;

const RELEASE_ANNOTATION: &str = "meta.helm.sh/release-name";
/// The key of a revision's Secret that has the release, as JSON in gzip in Base64.
const RELEASE_KEY: &str = "release";
const SEPARATOR: &str = "---\n# Source: ";

type Entries = BTreeMap<String, ByteString>;

/// The revisions of the release that contains the Secret, or `None` if Helm does not manage it.
pub(super) async fn read_history(server: &ApiServer, secret: &Secret) -> anyhow::Result<Option<Vec<Secret>>> {
    let Some(release) = secret.annotations().get(RELEASE_ANNOTATION) else {
        return Ok(None);
    };
    let api: Api<Secret> = Api::namespaced(server.client(), server.namespace());
    let revisions = api
        .list(&ListParams::default().labels(&format!("owner=helm,name={release}")))
        .await;
    Ok(Some(
        revisions.context("reading the history of the Helm release")?.items,
    ))
}

/// Sets the entries in every revision's copy of the Secret.
pub(super) async fn update_history(server: &ApiServer, secret: &Secret, entries: &Entries) -> anyhow::Result<()> {
    let api: Api<Secret> = Api::namespaced(server.client(), server.namespace());
    for mut revision in read_history(server, secret).await?.unwrap_or_default() {
        let name = revision.name_any();
        let context = || format!("updating the Helm revision in Secret {name}");
        let Some(stored) = revision.data.as_mut().and_then(|data| data.get_mut(RELEASE_KEY)) else {
            continue;
        };
        if let Some(updated) = update_release(&stored.0, &secret.name_any(), entries).with_context(context)? {
            stored.0 = updated;
            let replaced = api.replace(&name, &PostParams::default(), &revision).await;
            replaced.with_context(context)?;
        }
    }
    Ok(())
}

/// `None` if the release needs no change.
fn update_release(stored: &[u8], name: &str, entries: &Entries) -> anyhow::Result<Option<Vec<u8>>> {
    let mut release: Value = serde_json::from_reader(GzDecoder::new(BASE64.decode(stored)?.as_slice()))?;
    let Some(Value::String(manifest)) = release.get_mut("manifest") else {
        return Ok(None);
    };
    let documents = manifest.split(SEPARATOR);
    let updated =
        Vec::from_iter(documents.map(|text| update_document(text, name, entries).unwrap_or_else(|| text.to_owned())));
    let updated = updated.join(SEPARATOR);
    if updated == *manifest {
        return Ok(None);
    }
    *manifest = updated;
    let mut compressed = GzEncoder::new(Vec::new(), flate2::Compression::default());
    compressed.write_all(&serde_json::to_vec(&release)?)?;
    Ok(Some(BASE64.encode(&compressed.finish()?).into_bytes()))
}

/// `None` for another object, and for a Secret that has the entries. The first line has the path of the template.
fn update_document(text: &str, name: &str, entries: &Entries) -> Option<String> {
    let (template, object) = text.split_once('\n').filter(|_| text.contains(name))?;
    let before: Secret = serde_json::from_value(serde_saphyr::from_str(object).ok()?).ok()?;
    let mut secret = before.clone();
    secret.data.get_or_insert_default().extend(entries.clone());
    if let Some(text) = &mut secret.string_data {
        text.retain(|key, _| !entries.contains_key(key));
    }
    let updated = serde_json::to_string(&secret).ok()?;
    (secret.name_any() == name && secret != before).then(|| format!("{template}\n{updated}\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Only the named Secret's passwords change in a stored release, and a repetition changes nothing.
    #[test]
    fn a_stored_release_gets_the_new_passwords() {
        let document = |kind: &str, name: &str| {
            format!(
                "{SEPARATOR}chart/a.yaml\napiVersion: v1\nkind: {kind}\nmetadata:\n  name: {name}\ndata:\n  password: b2xk\n  username: dXNlcg==\n"
            )
        };
        let others = [document("ConfigMap", "own"), document("Secret", "other")].concat();
        let release = json!({ "version": 3, "manifest": format!("{others}{}{others}", document("Secret", "own")) });
        let mut stored = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        stored.write_all(release.to_string().as_bytes()).unwrap();
        let stored = BASE64.encode(&stored.finish().unwrap());
        let entries = Entries::from([("password".to_owned(), ByteString("new".into()))]);

        let updated = update_release(stored.as_bytes(), "own", &entries).unwrap().unwrap();
        let release: Value = serde_json::from_reader(GzDecoder::new(&*BASE64.decode(&updated).unwrap())).unwrap();
        let manifest = release["manifest"].as_str().unwrap();
        let own = manifest
            .strip_prefix(&others)
            .and_then(|rest| rest.strip_suffix(&others));
        let own: Value = serde_saphyr::from_str(own.unwrap()).unwrap();
        assert_eq!(own["data"], json!({ "password": "bmV3", "username": "dXNlcg==" }));
        assert_eq!((&own["kind"], &release["version"]), (&json!("Secret"), &json!(3)));
        assert_eq!(update_release(&updated, "own", &entries).unwrap(), None);
    }
}
