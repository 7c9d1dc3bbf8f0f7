//! Reads a single key of a Secret.

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use secrecy::SecretString;

use crate::pods::with_request_timeout;

/// Reads one key as text, without the trailing newline that editors add. Errors never include the value.
pub(crate) async fn read_secret(
    client: &Client,
    namespace: &str,
    name: &str,
    entry: &str,
) -> Result<SecretString, String> {
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = with_request_timeout(api.get(name))
        .await
        .map_err(|failure| failure.to_string())?;
    let value = secret.data.as_ref().and_then(|data| data.get(entry));
    let bytes = value.ok_or_else(|| "the Secret has no such key".to_owned())?;
    let text = std::str::from_utf8(&bytes.0).map_err(|_| "the value is not valid UTF-8".to_owned())?;
    Ok(SecretString::from(text.trim_end_matches(['\r', '\n']).to_owned()))
}
