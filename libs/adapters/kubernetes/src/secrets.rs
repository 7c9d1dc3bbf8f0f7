//! Reads a single key of a Secret.

use bloodraven_types::GroupKey;
use bloodraven_types::names::CREDENTIALS_LABEL;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use secrecy::SecretString;

use crate::failure::Failure;
use crate::pods::with_request_timeout;

/// Why a Secret's key could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("{0}")]
    Request(Failure),
    #[error("the Secret has no such key")]
    NoSuchKey,
    #[error("its label {CREDENTIALS_LABEL} reserves it for the group {0}; give this group a Secret of its own")]
    OtherGroup(String),
    #[error("the value is not UTF-8 text without a byte order mark")]
    NotUtf8,
}

/// Reads one key as text, without the trailing newline that editors add. Errors never include the value.
pub(crate) async fn read_secret(
    client: &Client,
    group: &GroupKey,
    name: &str,
    entry: &str,
) -> Result<SecretString, SecretError> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.namespace);
    let secret = with_request_timeout(api.get(name))
        .await
        .map_err(SecretError::Request)?;
    if let Some(owner) = secret
        .labels()
        .get(CREDENTIALS_LABEL)
        .filter(|owner| **owner != group.name)
    {
        return Err(SecretError::OtherGroup(owner.clone()));
    }
    let value = secret.data.as_ref().and_then(|data| data.get(entry));
    decode_value(&value.ok_or(SecretError::NoSuchKey)?.0)
}

/// Refuses the encodings that Windows tools produce, whose extra bytes would become part of a password.
pub(crate) fn decode_value(bytes: &[u8]) -> Result<SecretString, SecretError> {
    let text = std::str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.starts_with('\u{feff}') && !text.contains('\0'));
    let text = text.ok_or(SecretError::NotUtf8)?;
    Ok(SecretString::from(text.trim_end_matches(['\r', '\n']).to_owned()))
}
