//! Reads passwords from Secrets, files and the terminal. They are never printed.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use bloodraven_prerequisites::{AccountSpec, Role};
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::tls::TlsMode;
use bloodraven_types::{Group, kubectl};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};
use secrecy::SecretString;

use super::args::{Access, Accounts};
use crate::cluster::api::ApiServer;

/// The fix for text in the wrong encoding.
const ENCODING_HINT: &str = "save it as UTF-8 without a byte order mark";

/// A user name and its password.
#[derive(Clone, Debug)]
pub(crate) struct Credentials {
    /// The user name.
    pub(crate) user: String,
    /// The password.
    pub(crate) password: SecretString,
}

/// The accounts of a group, with the passwords that are known.
#[derive(Clone, Debug)]
pub(crate) struct KnownAccounts {
    /// The user name and host of each account.
    pub(crate) accounts: Vec<AccountSpec>,
    /// The passwords that were provided.
    pub(crate) passwords: BTreeMap<Role, SecretString>,
}

/// An administrator's credentials, and the servers that the user was told would receive them.
#[derive(Debug)]
pub(crate) struct Administrator {
    credentials: Credentials,
    destinations: String,
}

impl Administrator {
    /// The credentials, unless the group's hosts have changed since they were shown.
    pub(crate) fn credentials_for(&self, group: &Group, access: &Access) -> anyhow::Result<&Credentials> {
        if list_destinations(group, access) != self.destinations {
            bail!("no password was sent, because the group's hosts have changed; check them and run the command again");
        }
        Ok(&self.credentials)
    }
}

fn list_destinations(group: &Group, access: &Access) -> String {
    let lines =
        group.spec.sites.iter().map(
            |site| match access.address.iter().rfind(|(name, _)| name == site.name.as_str()) {
                Some((_, address)) => format!("\n  {}  {address}", site.name),
                None => format!("\n  {}  {}:{}", site.name, site.host.escape_default(), site.port),
            },
        );
    lines.collect()
}

/// Shows which servers will receive the administrator's password, and then reads it. Anyone who can edit the group
/// chooses those servers. `None` if no administrator was specified.
pub(crate) async fn administrator_credentials(
    server: &ApiServer,
    group: &Group,
    access: &Access,
) -> anyhow::Result<Option<Administrator>> {
    let destinations = list_destinations(group, access);
    if access.user.is_some() || access.secret.is_some() {
        let protection = match (access.tls().map_or(TlsMode::VerifyCa, |tls| tls.mode), &access.ssl_ca) {
            (TlsMode::Disabled, _) => "WITHOUT TLS",
            (TlsMode::Required, None) => "WITHOUT verifying their certificates (see --ssl-ca)",
            (TlsMode::Required, Some(_)) => {
                "WITHOUT verifying their certificates (--ssl-mode required ignores --ssl-ca)"
            }
            (TlsMode::VerifyCa | TlsMode::VerifyIdentity, _) => "after verifying their certificates",
        };
        eprintln!("passwords will be sent to these servers, {protection}:{destinations}");
    }
    let credentials = read_administrator(server, access).await?;
    Ok(credentials.map(|credentials| Administrator {
        credentials,
        destinations,
    }))
}

async fn read_administrator(server: &ApiServer, access: &Access) -> anyhow::Result<Option<Credentials>> {
    if let Some(name) = &access.secret {
        let (user, password) = read_secret_credentials(server, server.namespace(), name, None).await?;
        let user = user
            .with_context(|| format!("Secret {name} has no key username; add it, or use --user and --password-file"))?;
        return Ok(Some(Credentials { user, password }));
    }
    let Some(user) = access.user.clone() else {
        return Ok(None);
    };
    let password = read_password(&user, access.password_file.as_deref())?;
    Ok(Some(Credentials { user, password }))
}

/// Resolves the group's accounts from the arguments, or else from `spec.credentials`.
pub(crate) async fn resolve_accounts(
    server: &ApiServer,
    group: &Group,
    accounts: &Accounts,
) -> anyhow::Result<KnownAccounts> {
    let mut known = KnownAccounts {
        accounts: Vec::new(),
        passwords: BTreeMap::new(),
    };
    for role in Role::ALL {
        let of = |pairs: &[(Role, String)]| {
            pairs
                .iter()
                .rev()
                .find(|(of, _)| *of == role)
                .map(|(_, value)| value.clone())
        };
        let mut user = of(&accounts.names);
        let password = match (of(&accounts.secrets), of(&accounts.files)) {
            (Some(_), Some(_)) => bail!(
                "--account and --account-file both set the password for {}; use only one",
                role.as_str()
            ),
            (Some(secret), None) => {
                let (namespace, name) = secret.split_once('/').unwrap_or((server.namespace(), secret.as_str()));
                let (named, password) = read_secret_credentials(server, namespace, name, Some(role)).await?;
                user = user.or(named);
                Some(password)
            }
            (None, Some(path)) => Some(read_password_file(Path::new(&path))?),
            (None, None) => read_own_account(server, group, role).await?.map(|(named, password)| {
                user = user.take().or(named);
                password
            }),
        };
        let from = accounts
            .from
            .iter()
            .rev()
            .find(|(of, _)| of.is_none_or(|of| of == role));
        known.accounts.push(AccountSpec {
            role,
            user: user.unwrap_or_else(|| role.default_user().to_owned()),
            from: from.map(|(_, host)| host.clone()),
            has_password: password.is_some(),
        });
        known.passwords.extend(password.map(|password| (role, password)));
    }
    Ok(known)
}

/// The `given` account, or else the controllers', if the group has its own. They already send it to every host in the group's spec.
pub(crate) async fn given_or_controllers(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    given: Option<&Administrator>,
) -> anyhow::Result<Option<Credentials>> {
    if let Some(given) = given {
        return Ok(Some(given.credentials_for(group, access)?.clone()));
    }
    let account = read_own_account(server, group, Role::Controllers).await?;
    Ok(account.map(|(user, password)| Credentials {
        user: user.unwrap_or_else(|| Role::Controllers.default_user().to_owned()),
        password,
    }))
}

/// An account in the group's `spec.credentials`.
async fn read_own_account(
    server: &ApiServer,
    group: &Group,
    role: Role,
) -> anyhow::Result<Option<(Option<String>, SecretString)>> {
    if role == Role::Sidecar {
        return Ok(None);
    }
    let Some(secret) = read_own_secret(server, group).await? else {
        return Ok(None);
    };
    let place = format!("Secret {} (spec.credentials.accountsSecret)", secret.name_any());
    let account = account_credentials(&secret.data.unwrap_or_default(), Some(role));
    account.context(place).map(Some)
}

/// The Secret with the group's own accounts, if it has any. As for the controllers, it must be labelled for the group.
pub(crate) async fn read_own_secret(server: &ApiServer, group: &Group) -> anyhow::Result<Option<Secret>> {
    let Some(own) = &group.spec.credentials else {
        return Ok(None);
    };
    let (name, owner) = (&own.accounts_secret, &group.key.name);
    let place = || format!("Secret {name} (spec.credentials.accountsSecret)");
    let api: Api<Secret> = Api::namespaced(server.client(), &group.key.namespace);
    let secret = api.get(name).await.with_context(place)?;
    if secret.labels().get(CREDENTIALS_LABEL) != Some(owner) {
        bail!(
            "{} is not labelled for this group; if it belongs to it, run: {}",
            place(),
            kubectl!(
                group.key.namespace,
                "label",
                "secret",
                name,
                format!("{CREDENTIALS_LABEL}={owner}")
            )
        );
    }
    if !(secret.data.as_ref()).is_some_and(|data| data.contains_key("replication-password")) {
        bail!("{} has no key replication-password", place());
    }
    Ok(Some(secret))
}

/// A random password of 32 characters, the most that `CHANGE REPLICATION SOURCE TO` accepts.
pub(crate) fn generate_password() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).context("generating a password")?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// `username` and `password` of a Secret.
async fn read_secret_credentials(
    server: &ApiServer,
    namespace: &str,
    name: &str,
    role: Option<Role>,
) -> anyhow::Result<(Option<String>, SecretString)> {
    let api: Api<Secret> = Api::namespaced(server.client(), namespace);
    let secret = api
        .get_opt(name)
        .await
        .with_context(|| format!("reading Secret {namespace}/{name}"))?;
    let secret = secret.with_context(|| format!("Secret {name} not found in namespace {namespace}"))?;
    account_credentials(&secret.data.unwrap_or_default(), role).with_context(|| format!("Secret {namespace}/{name}"))
}

/// Extracts one account's credentials. A Secret with several accounts, like the chart's, prefixes the keys with the
/// role.
pub(crate) fn account_credentials(
    data: &BTreeMap<String, ByteString>,
    role: Option<Role>,
) -> anyhow::Result<(Option<String>, SecretString)> {
    let own = role.map(|role| format!("{}-password", role.as_str()));
    let own = own.filter(|key| data.contains_key(key));
    if let (None, Some(role)) = (&own, role)
        && role != Role::Controllers
        && data.keys().any(|key| key.ends_with("-password"))
    {
        bail!(
            "holds passwords for several accounts, but has no key {}-password",
            role.as_str()
        );
    }
    let (user, password) = match (own, role) {
        (Some(password), Some(role)) => (format!("{}-username", role.as_str()), password),
        _ => ("username".to_owned(), "password".to_owned()),
    };
    let entry = |key: &str| {
        let value = data.get(key)?;
        Some(decode_utf8(&value.0, &format!("key {key}")))
    };
    let text = entry(&password).with_context(|| format!("has no key {password}"))??;
    let user = entry(&user).transpose()?.map(str::to_owned);
    Ok((user, trim_password(text, &format!("key {password}"))?))
}

/// Reads a password from the file, or else from the terminal.
pub(crate) fn read_password(user: &str, file: Option<&Path>) -> anyhow::Result<SecretString> {
    file.map_or_else(
        || {
            let typed = rpassword::prompt_password(format!("Password for {user}: "));
            Ok(typed
                .context("cannot prompt for the password without a terminal; use --password-file")?
                .into())
        },
        read_password_file,
    )
}

fn read_password_file(path: &Path) -> anyhow::Result<SecretString> {
    let bytes = std::fs::read(path).with_context(|| format!("reading the password from {}", path.display()))?;
    let place = path.display().to_string();
    trim_password(decode_utf8(&bytes, &place)?, &place)
}

/// Decodes UTF-8 text, and rejects the encodings that PowerShell's `>` and Notepad produce, whose extra bytes would be
/// sent as part of the password. `bloodraven-service` checks its files in the same way.
pub(crate) fn decode_utf8<'a>(bytes: &'a [u8], place: &str) -> anyhow::Result<&'a str> {
    let flaw = match (bytes, std::str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..] | [0xfe, 0xff, ..], _) => "is UTF-16 text",
        (_, Err(_)) => "is not UTF-8 text",
        (_, Ok(text)) if text.contains('\0') => "is UTF-16 text",
        (_, Ok(text)) if text.starts_with('\u{feff}') => "begins with a byte order mark",
        (_, Ok(text)) => return Ok(text),
    };
    bail!("{place} {flaw}; {ENCODING_HINT}")
}

/// Strips the trailing line break that editors add, as the controllers and sidecars do. Rejects an empty password.
pub(crate) fn trim_password(text: &str, place: &str) -> anyhow::Result<SecretString> {
    let text = text.trim_end_matches(['\r', '\n']);
    if text.is_empty() {
        bail!("{place} is empty; expected a password");
    }
    if text.trim() != text || text.contains('\n') {
        eprintln!(
            "warning: {place} has several lines, or a space at its start or end; all of that counts as the password"
        );
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    /// Each account gets its own password from a Secret that has several, and the only one otherwise.
    #[test]
    fn a_secret_may_have_several_passwords() {
        let data: BTreeMap<String, ByteString> = [
            ("username", "bloodraven"),
            ("password", "a"),
            ("replication-password", "b\n"),
        ]
        .map(|(key, value)| (key.to_owned(), ByteString(value.into())))
        .into();
        let of = |role| {
            let (user, password) = account_credentials(&data, role).unwrap();
            (user, password.expose_secret().to_owned())
        };
        assert_eq!(of(Some(Role::Replication)), (None, "b".to_owned()));
        assert_eq!(
            of(Some(Role::Controllers)),
            (Some("bloodraven".to_owned()), "a".to_owned())
        );
        assert_eq!(of(None), (Some("bloodraven".to_owned()), "a".to_owned()));
        let error = account_credentials(&data, Some(Role::Sidecar)).unwrap_err();
        assert!(error.to_string().contains("no key sidecar-password"), "{error}");
        let error = account_credentials(&BTreeMap::new(), None).unwrap_err();
        assert!(error.to_string().contains("no key password"), "{error}");
    }

    /// A password in the wrong encoding is rejected with a fix, instead of being sent and denied by every server.
    #[test]
    fn a_password_in_another_encoding_is_reported() {
        let path = std::env::temp_dir().join(format!("bloodraven-password-{}", std::process::id()));
        std::fs::write(&path, "secret\r\n").unwrap();
        assert_eq!(read_password_file(&path).unwrap().expose_secret(), "secret");
        for (bytes, flaw) in [
            (&b"\xef\xbb\xbfsecret"[..], "begins with a byte order mark"),
            (b"\xff\xfes\0e\0c\0", "is UTF-16 text"),
            (b"s\0e\0c\0", "is UTF-16 text"),
            (b"caf\xe9", "is not UTF-8 text"),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let message = read_password_file(&path).unwrap_err().to_string();
            assert!(message.contains(&format!("{flaw}; save it as UTF-8")), "{message}");
        }
        std::fs::remove_file(path).unwrap();
    }
}
