//! Connects to a standby's source, and checks whether it can be copied and followed.

pub(crate) mod address;
mod facts;
pub(crate) mod obstacles;
pub(crate) mod values;
mod variables;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_group::standby::{self, after_cutover};
use bloodraven_mysql::{Administrator, ClientTls, Host, MysqlOptions};
use bloodraven_ports::{Password, ServerAddress};
use bloodraven_prerequisites::{Finding, Severity};
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::source::{SourceSpec, SourceState};
use bloodraven_types::tls::CA_KEY;
use bloodraven_types::{Group, SiteName};
use k8s_openapi::api::core::v1::Secret;

use self::address::parse_address;
pub(crate) use self::facts::ServerFacts;
use self::obstacles::Survey;
use super::passwords::{decode_utf8, trim_password};
use crate::cluster::api::ApiServer;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The source, and the account from its Secret.
pub(crate) struct Source {
    pub(crate) spec: SourceSpec,
    pub(crate) options: MysqlOptions,
    address: ServerAddress,
}

impl Source {
    /// Reads the Secret. `address` is where this machine reaches the source, if not at the address in the spec.
    pub(crate) async fn new(server: &ApiServer, group: &Group, address: Option<&str>) -> anyhow::Result<Self> {
        let spec = standby::source_spec(group)
            .with_context(|| format!("{} is not a standby with a spec.source", group.key))?;
        let name = &spec.secret_name;
        let secrets: kube::Api<Secret> = kube::Api::namespaced(server.client(), &group.key.namespace);
        let secret = secrets
            .get(name)
            .await
            .with_context(|| format!("reading the Secret {name}"))?;
        // Otherwise whoever may edit the group could have any Secret sent to any host.
        let label = secret
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get(CREDENTIALS_LABEL));
        ensure!(
            label == Some(&group.key.name),
            "the Secret {name} needs the label {CREDENTIALS_LABEL}={}",
            group.key.name
        );
        let bytes = |key: &str| Some(secret.data.as_ref()?.get(key)?.0.as_slice());
        let text = |key: &str| {
            let bytes = bytes(key).with_context(|| format!("the Secret {name} has no key {key}"))?;
            decode_utf8(bytes, &format!("the key {key} of the Secret {name}"))
        };
        let authority = bytes(CA_KEY).map(String::from_utf8_lossy);
        let tls = ClientTls::for_source(spec, |key| match key {
            CA_KEY => authority.as_deref().filter(|text| !text.is_empty()),
            _ => text(key).ok(),
        });
        ensure!(
            tls.ca_pem.is_some() || !tls.mode.verifies(),
            "the Secret {name} has no CA of the source in ca.crt; the controllers store one at their first contact, so see {}",
            bloodraven_types::plugin!(group.key, "status")
        );
        let user = text("username")?.trim_end_matches(['\r', '\n']);
        let password = trim_password(text("password")?, &format!("the password in the Secret {name}"))?;
        let (host, port) = address.map_or_else(|| Ok((spec.host.clone(), spec.port)), parse_address)?;
        Self::at(spec.clone(), server_address(host, port), (user, password.into()), tls)
    }

    pub(crate) fn at(
        spec: SourceSpec,
        address: ServerAddress,
        (user, password): (&str, Password),
        tls: ClientTls,
    ) -> anyhow::Result<Self> {
        let options = MysqlOptions {
            connect_timeout: CONNECT_TIMEOUT,
            program_name: "kubectl-bloodraven".to_owned(),
            tls: ClientTls {
                server_name: Some(Host::parse(&spec.host)?),
                ..tls
            },
            ..MysqlOptions::new(user, password.clone(), user, password)
        };
        Ok(Self { spec, options, address })
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Administrator> {
        let advice = if self.spec.secret_name.is_empty() {
            ""
        } else {
            "; if this machine reaches it at another address, pass --source-address"
        };
        let session = Administrator::connect(&self.options, &self.address).await;
        session.with_context(|| format!("cannot log in to the source{advice}"))
    }
}

pub(crate) fn server_address(host: String, port: u16) -> ServerAddress {
    ServerAddress {
        site: SiteName::new("source"),
        host,
        port,
        group: None,
    }
}

/// The findings of `doctor` about the source, if the group has one. `servers` are its sites.
pub(crate) async fn for_doctor(
    server: &ApiServer,
    group: &Group,
    address: Option<&str>,
    servers: &[ServerFacts],
) -> Vec<Finding> {
    if !standby::is_standby(group) {
        return Vec::from_iter(after_cutover::describe_late_writes(group).map(Finding::error));
    }
    let mut found = Vec::from_iter(standby::status(group).and_then(|status| {
        let detail = format!("the source {}: {}: {}", status.address, status.state, status.message);
        let is_passing = [
            SourceState::Connecting,
            SourceState::NeedsSeed,
            SourceState::SourceBehind,
        ]
        .contains(&status.state);
        (status.state != SourceState::Following).then(|| {
            if is_passing {
                Finding::note(detail)
            } else {
                Finding::error(detail)
            }
        })
    }));
    let checked = async {
        let mut source = Source::new(server, group, address).await?.connect().await?;
        let survey = Survey::read(&mut source).await?;
        let findings = survey.find_obstacles(servers).into_iter().map(|obstacle| Finding {
            // The administrator may have accepted it.
            severity: match obstacle.name {
                Some(_) => obstacle.finding.severity.max(Severity::Warning),
                None => obstacle.finding.severity,
            },
            ..obstacle.finding
        });
        anyhow::Ok(Vec::from_iter(findings))
    };
    match checked.await {
        Ok(checked) => found.extend(checked),
        Err(error) => found.push(Finding::warning(format!(
            "not checked: the source's settings, tables and accounts ({error:#})"
        ))),
    }
    found
}
