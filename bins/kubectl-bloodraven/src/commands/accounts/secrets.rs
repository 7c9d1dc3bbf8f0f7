//! Reads the declared passwords from their Secrets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use aws_lc_rs::hmac;
use bloodraven_types::kubectl;
use bloodraven_types::sql::Account;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::runtime::{WatchStreamExt as _, watcher};
use secrecy::{ExposeSecret as _, SecretString};

use super::declaration::User;
use crate::cluster::api::ApiServer;
use crate::servers::passwords::{decode_utf8, trim_password};

/// The Job may read only the declared Secrets, so it cannot list them.
const CONCURRENT_READS: usize = 16;
const MAX_CHANGES_PER_PASS: usize = 4096;
/// The limit of `caching_sha2_password`.
const MAX_PASSWORD_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct Password {
    pub(super) text: SecretString,
    /// Changes with the password. It is keyed with the Secret's UID, so that reading it in MySQL does not help to guess the password.
    pub(super) fingerprint: String,
}

/// Returns the passwords, and a message for each account that has none.
pub(super) async fn read(
    server: &ApiServer,
    users: &BTreeMap<Account, User>,
) -> anyhow::Result<(BTreeMap<Account, Password>, Vec<String>)> {
    let api: Api<Secret> = Api::namespaced(server.client(), server.namespace());
    let names = BTreeSet::from_iter(users.values().map(|user| user.secret.as_str()));
    let reads = stream::iter(names).map(async |name| {
        let secret = api
            .get_opt(name)
            .await
            .with_context(|| format!("reading Secret {name}"))?;
        anyhow::Ok((name, secret))
    });
    let secrets: BTreeMap<_, _> = reads.buffer_unordered(CONCURRENT_READS).try_collect().await?;
    let (mut passwords, mut problems) = (BTreeMap::new(), Vec::new());
    for (account, user) in users {
        let secret = secrets
            .get(user.secret.as_str())
            .and_then(Option::as_ref)
            .with_context(|| {
                let source = format!("--from-file={}=FILE", user.key);
                let create = kubectl!(server.namespace(), "create", "secret", "generic", user.secret, source);
                format!("Secret {} does not exist; create it: {create}", user.secret)
            });
        match secret.and_then(|secret| extract(secret, user)) {
            Ok(password) => drop(passwords.insert(account.clone(), password)),
            Err(error) => problems.push(format!("{account}: {error:#}")),
        }
    }
    Ok((passwords, problems))
}

/// Yields once for all changes of the users' Secrets since it was last polled, and after it has begun or resumed to watch them.
pub(super) fn watch<'a>(server: &ApiServer, users: impl Iterator<Item = &'a User>) -> BoxStream<'static, ()> {
    let api: Api<Secret> = Api::namespaced(server.client(), server.namespace());
    let names = BTreeSet::from_iter(users.map(|user| user.secret.as_str()));
    let watches = names.into_iter().map(|name| {
        let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
        watcher(api.clone(), config).default_backoff().applied_objects().boxed()
    });
    let changes = stream::select_all(watches)
        .chain(stream::pending())
        .filter_map(async |event| {
            event
                .inspect_err(|error| eprintln!("warning: cannot watch a Secret: {error}"))
                .ok()
        });
    changes.ready_chunks(MAX_CHANGES_PER_PASS).map(drop).boxed()
}

fn extract(secret: &Secret, User { secret: name, key, .. }: &User) -> anyhow::Result<Password> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let bytes = bytes.with_context(|| format!("Secret {name} has no key {key}; add it, or set passwordKey"))?;
    let place = format!("key {key} of Secret {name}");
    let text = trim_password(decode_utf8(&bytes.0, &place)?, &place)?;
    let bytes = text.expose_secret().as_bytes();
    ensure!(
        bytes.len() <= MAX_PASSWORD_BYTES,
        "{place} is longer than MySQL's limit of {MAX_PASSWORD_BYTES} bytes"
    );
    let uid = secret.metadata.uid.as_deref().unwrap_or_default();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, uid.as_bytes()), bytes);
    Ok(Password {
        fingerprint: data_encoding::HEXLOWER.encode(tag.as_ref()),
        text,
    })
}
