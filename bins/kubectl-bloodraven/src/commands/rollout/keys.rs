//! Compares the servers' encryption keys with their Secret. A new key outdates a pod, and a missing one stops the rollout.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bloodraven_group::encryption;
use bloodraven_mysql::keyring::SecretKeys;
use bloodraven_types::Group;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use super::members::{Member, Workload};
use super::plan::{Step, is_left_out};
use crate::cluster::api::ApiServer;

/// By name. One that does not exist has no keys.
pub(super) type Secrets = BTreeMap<String, SecretKeys>;

pub(super) async fn read_secrets(server: &ApiServer, members: &[Member]) -> anyhow::Result<Secrets> {
    let (api, mut secrets) = (
        Api::<Secret>::namespaced(server.client(), server.namespace()),
        Secrets::new(),
    );
    for name in members.iter().filter_map(|member| member.key_secret.as_ref()) {
        if !secrets.contains_key(name) {
            let secret = api
                .get_opt(name)
                .await
                .with_context(|| format!("reading Secret {name}"))?;
            let entries = secret.and_then(|secret| secret.data).unwrap_or_default();
            secrets.insert(
                name.clone(),
                SecretKeys::parse(entries.into_iter().map(|(name, value)| (name, value.0))),
            );
        }
    }
    Ok(secrets)
}

/// Marks the members that lack the newest key. Returns a step if no server may be restarted.
pub(super) fn compare(group: &Group, members: &mut [Member], secrets: &Secrets) -> Option<Step> {
    let mut wait = None;
    let servers = members.iter_mut().filter(|member| member.workload == Workload::Mysql);
    for member in servers.filter(|member| !is_left_out(group, &member.site)) {
        let (site, reported) = (&member.site, group.status.encryption.get(member.site.as_str()));
        let key = member.key.max(encryption::current_key(group, site));
        let Some((name, secret)) = member.key_secret.as_ref().and_then(|name| secrets.get_key_value(name)) else {
            if key.is_some() {
                return Some(Step::Refuse(format!(
                    "{site} is encrypted, and would not start without its keys; set encryption.keySecret again"
                )));
            }
            continue;
        };
        let newest = secret.newest().map(|(number, _)| number);
        let problem = reported
            .and_then(|needed| Some(secret.find(needed).err()?.to_string()))
            .or_else(|| secret.problems.first().cloned())
            .or_else(|| {
                newest
                    .is_none()
                    .then(|| "it does not exist, or has no entry such as key-1".to_owned())
            });
        if let Some(problem) = problem {
            return Some(Step::Refuse(format!("{site} cannot use Secret {name}: {problem}")));
        }
        if member.is_ready && encryption::current_key(group, site) < key {
            wait = Some(Step::Wait(format!(
                "status.encryption does not have the key of {site} yet"
            )));
        }
        // A pod that is still starting takes the newest key.
        if key.is_some() && key < newest && (member.is_ready || member.key.is_some()) {
            (member.is_outdated, member.next_key) = (true, newest);
        }
        if member.is_ready && !member.is_outdated && reported.is_some_and(|needed| needed.incomplete) {
            wait = Some(Step::Wait(format!(
                "{site} has not confirmed its key; if this lasts, fix the error in the log of {member}, and delete the pod"
            )));
        }
    }
    wait
}
