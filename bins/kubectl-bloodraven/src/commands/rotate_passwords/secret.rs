//! The group's Secret, and the one that keeps the new passwords until the rotation is complete.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bloodraven_prerequisites::Role;
use bloodraven_types::{Group, plugin};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ObjectMeta, PostParams};
use kube::{Api, ResourceExt as _};
use secrecy::ExposeSecret as _;

use super::helm;
use crate::cluster::api::ApiServer;
use crate::servers::passwords::{Credentials, account_credentials, generate_password, read_own_secret};

const KEYS: [&str; 2] = ["password", "replication-password"];
const ARGO_CD_ANNOTATION: &str = "argocd.argoproj.io/tracking-id";
const FLUX_LABEL: &str = "kustomize.toolkit.fluxcd.io/name";

pub(super) struct Logins {
    pub(super) controllers: Credentials,
    pub(super) replication: Credentials,
}

impl Logins {
    /// In the order of [`KEYS`].
    pub(super) const fn both(&self) -> [&Credentials; 2] {
        [&self.controllers, &self.replication]
    }
}

/// The Secret in `spec.credentials.accountsSecret`.
pub(super) struct AccountsSecret<'a> {
    server: &'a ApiServer,
    api: Api<Secret>,
    name: String,
    pending_name: String,
}

impl<'a> AccountsSecret<'a> {
    /// The inner error says why the passwords cannot be rotated.
    pub(super) async fn open(server: &'a ApiServer, group: &Group) -> anyhow::Result<Result<Self, String>> {
        let Some(secret) = read_own_secret(server, group).await? else {
            let doctor = plugin!(group.key, "doctor");
            return Ok(Err(format!(
                "the group uses the accounts that all groups share; give it its own first, as this command describes: {doctor}"
            )));
        };
        let name = secret.name_any();
        if let Some(manager) = find_manager(server, &secret).await? {
            return Ok(Err(format!(
                "{manager} could put the old passwords back into Secret {name}, and so lock the controllers out; follow the manual \
                 steps in the security reference, and change the passwords at their source"
            )));
        }
        Ok(Ok(Self {
            server,
            api: Api::namespaced(server.client(), server.namespace()),
            pending_name: format!("{name}-rotation"),
            name,
        }))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) async fn read(&self) -> anyhow::Result<Logins> {
        parse(&self.get().await?)
    }

    /// The new passwords of a rotation that has begun.
    pub(super) async fn read_pending(&self) -> anyhow::Result<Option<Logins>> {
        let pending = self.api.get_opt(&self.pending_name).await;
        let pending = pending.with_context(|| format!("reading Secret {}", self.pending_name))?;
        pending.as_ref().map(parse).transpose()
    }

    /// Saves new passwords. They are deleted together with the group's Secret, so that they never reach a later group of this name.
    pub(super) async fn create_pending(&self) -> anyhow::Result<Logins> {
        let current = self.get().await?;
        let mut data = current.data.clone().unwrap_or_default();
        for key in KEYS {
            data.insert(key.to_owned(), ByteString(generate_password()?.into_bytes()));
        }
        let pending = Secret {
            metadata: ObjectMeta {
                name: Some(self.pending_name.clone()),
                owner_references: Some(Vec::from_iter(kube::Resource::owner_ref(&current, &()))),
                ..ObjectMeta::default()
            },
            data: Some(data),
            ..Secret::default()
        };
        let created = self.api.create(&PostParams::default(), &pending).await;
        parse(&created.with_context(|| format!("creating Secret {}", self.pending_name))?)
    }

    pub(super) async fn delete_pending(&self) -> anyhow::Result<()> {
        let deleted = self.api.delete(&self.pending_name, &DeleteParams::default()).await;
        deleted
            .map(drop)
            .with_context(|| format!("deleting Secret {}", self.pending_name))
    }

    /// Gives these passwords to the Secret and to Helm's copies of it. Returns whether the Secret had others.
    pub(super) async fn replace(&self, logins: &Logins) -> anyhow::Result<bool> {
        let passwords = logins
            .both()
            .map(|login| ByteString(login.password.expose_secret().into()));
        let entries = BTreeMap::from_iter(KEYS.map(str::to_owned).into_iter().zip(passwords));
        let mut secret = self.get().await?;
        helm::update_history(self.server, &secret, &entries).await?;
        let before = secret.data.clone();
        secret.data.get_or_insert_default().extend(entries);
        let has_changed = secret.data != before;
        if has_changed {
            let replaced = self.api.replace(&self.name, &PostParams::default(), &secret).await;
            replaced.with_context(|| format!("updating Secret {}", self.name))?;
        }
        Ok(has_changed)
    }

    async fn get(&self) -> anyhow::Result<Secret> {
        (self.api.get(&self.name).await).with_context(|| format!("reading Secret {}", self.name))
    }
}

/// Whatever has its own copy of the Secret, which this command cannot change.
async fn find_manager(server: &ApiServer, secret: &Secret) -> anyhow::Result<Option<String>> {
    Ok(if let Some(owner) = secret.owner_references().first() {
        Some(format!("the {} {}", owner.kind, owner.name))
    } else if secret.annotations().contains_key(ARGO_CD_ANNOTATION) {
        Some("Argo CD".to_owned())
    } else if secret.labels().contains_key(FLUX_LABEL) {
        Some("Flux".to_owned())
    } else {
        let history = helm::read_history(server, secret).await?;
        history
            .filter(Vec::is_empty)
            .map(|_| "Helm, whose release is not stored in this namespace's Secrets,".to_owned())
    })
}

fn parse(secret: &Secret) -> anyhow::Result<Logins> {
    let data = secret.data.clone().unwrap_or_default();
    let login = |role: Role| {
        let found = account_credentials(&data, Some(role));
        let (user, password) = found.with_context(|| format!("Secret {}", secret.name_any()))?;
        let user = user.unwrap_or_else(|| role.default_user().to_owned());
        anyhow::Ok(Credentials { user, password })
    };
    Ok(Logins {
        controllers: login(Role::Controllers)?,
        replication: login(Role::Replication)?,
    })
}
