//! A model of a group's servers in which statements update the facts.

use std::collections::BTreeMap;

use bloodraven_prerequisites::{Account, AccountSpec, Action, Guard, Need, Role, Server, Survey, find_needs, steps};
use bloodraven_types::inspection::{ChannelSettings, ServerSettings};
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, SiteName};
use serde_json::{Value, json};

use crate::commands;

pub(crate) const UUIDS: [&str; 3] = [
    "3e11fa47-71ca-11e1-9e33-c80aa9429561",
    "3e11fa47-71ca-11e1-9e33-c80aa9429562",
    "3e11fa47-71ca-11e1-9e33-c80aa9429563",
];

pub(crate) struct World {
    pub(crate) group: Group,
    pub(crate) accounts: Vec<AccountSpec>,
    pub(crate) servers: BTreeMap<SiteName, Server>,
    pub(crate) refused: BTreeMap<(SiteName, Role), String>,
    pub(crate) replication_tls: Option<ChannelTls>,
    pub(crate) is_managed: bool,
}

pub(crate) fn site(name: &str) -> SiteName {
    SiteName::new(name)
}

pub(crate) fn group(spec: &Value) -> Group {
    let mut stored = json!({
        "apiVersion": "shipstream.io/v1alpha1", "kind": "MysqlFailoverGroup",
        "metadata": { "name": "orders", "namespace": "default", "uid": "u", "resourceVersion": "1" },
        "spec": { "sites": [
            { "name": "iad", "role": "PrimaryCandidate", "host": "db-iad" },
            { "name": "pdx", "role": "PrimaryCandidate", "host": "db-pdx" },
            { "name": "ord", "role": "DisasterRecovery", "host": "db-ord" },
        ]},
    });
    for (key, value) in spec.as_object().into_iter().flatten() {
        stored["spec"][key] = value.clone();
    }
    bloodraven_crd::read(stored).unwrap()
}

/// A server with the defaults of the official image.
pub(crate) fn default_server(index: usize) -> Server {
    let variables = [
        ("server_uuid", UUIDS[index]),
        ("server_id", "1"),
        ("log_bin", "ON"),
        ("log_replica_updates", "ON"),
        ("binlog_format", "ROW"),
        ("sync_binlog", "1"),
        ("innodb_flush_log_at_trx_commit", "1"),
        ("replica_preserve_commit_order", "ON"),
        ("relay_log_recovery", "OFF"),
        ("replica_net_timeout", "60"),
        ("event_scheduler", "ON"),
        ("skip_name_resolve", "ON"),
        ("gtid_mode", "OFF"),
        ("enforce_gtid_consistency", "OFF"),
        ("read_only", "OFF"),
        ("super_read_only", "OFF"),
    ];
    let settings = ServerSettings {
        variables: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ServerSettings::default()
    };
    Server {
        settings,
        origins: [("super_read_only".to_owned(), "COMPILED".to_owned())].into(),
        privileges: ["SET_ANY_DEFINER".to_owned()].into(),
        plugins: ["caching_sha2_password".to_owned()].into(),
        certificate_end: Some("Dec 20 16:33:13 2036 GMT".to_owned()),
        ..Server::default()
    }
}

/// A running channel from `iad` with MySQL's default options.
fn default_channel() -> ChannelSettings {
    let mut channel = ChannelSettings::default();
    (channel.source, channel.source_uuid) = ("db-iad:3306".to_owned(), UUIDS[0].to_owned());
    (channel.heartbeat_seconds, channel.runs) = (30, true);
    channel
}

impl World {
    pub(crate) fn with_default_servers() -> Self {
        let login = |role: Role| AccountSpec {
            role,
            user: role.default_user().to_owned(),
            from: None,
            has_password: true,
        };
        let mut servers: BTreeMap<SiteName, Server> = ["iad", "pdx", "ord"]
            .into_iter()
            .enumerate()
            .map(|(index, name)| (site(name), default_server(index)))
            .collect();
        for replica in ["pdx", "ord"] {
            let server = servers.get_mut(&site(replica)).unwrap();
            server.settings.channels.push(default_channel());
        }
        for (index, server) in servers.values_mut().enumerate() {
            server
                .settings
                .variables
                .insert("server_id".to_owned(), (index + 1).to_string());
        }
        Self {
            group: group(&json!({})),
            accounts: Role::ALL.map(login).into(),
            servers,
            refused: BTreeMap::new(),
            replication_tls: None,
            is_managed: false,
        }
    }

    pub(crate) fn server_mut(&mut self, name: &str) -> &mut Server {
        self.servers.get_mut(&site(name)).unwrap()
    }

    /// Runs the server checks, and asserts that every error and warning suggests a command.
    pub(crate) fn needs(&self) -> Vec<Need> {
        let found = find_needs(&Survey {
            group: &self.group,
            accounts: &self.accounts,
            servers: &self.servers,
            refused: &self.refused,
            named_primary: None,
            replication_tls: self.replication_tls.as_ref(),
            is_managed: self.is_managed,
        });
        commands::assert_fixes_have_commands(found.iter().map(|need| &need.finding));
        found
    }

    /// Applies the plan to the facts and returns it as text.
    pub(crate) fn prepare(&mut self) -> String {
        let plan = steps(&self.needs());
        let mut text = String::new();
        for step in &plan {
            let (kind, statements) = match &step.act {
                Action::Run(statements) => ("run", statements.as_slice()),
                Action::RunUnfenced(statements) => ("opened", statements.as_slice()),
                Action::RunOffline(statements) => ("offline", statements.as_slice()),
                Action::RunLogged(statements) => ("logged", statements.as_slice()),
                Action::RunStopped { statements, .. } => ("stopped", statements.as_slice()),
                Action::WatchViolations => ("watch", &[][..]),
                Action::AwaitNoAnonymous => ("no anonymous", &[][..]),
                Action::AwaitApplied { .. } => ("applied", &[][..]),
                Action::AwaitReplication => ("replicates", &[][..]),
            };
            text.push_str(&format!("{:?} {} {kind}\n", step.stage, step.site));
            for sql in statements {
                let shown = sql.display_text();
                text.push_str(&format!("  {shown}\n"));
                self.servers.get_mut(&step.site).unwrap().execute(&shown);
            }
            if kind == "opened" {
                self.servers
                    .get_mut(&step.site)
                    .unwrap()
                    .execute("SET GLOBAL super_read_only = ON");
            }
        }
        text
    }
}

pub(crate) trait Execute {
    fn execute(&mut self, sql: &str);
}

impl Execute for Server {
    /// Applies the effect of a statement on the facts.
    fn execute(&mut self, sql: &str) {
        let words: Vec<&str> = sql.split_whitespace().collect();
        match words.as_slice() {
            ["SET", "PERSIST_ONLY", name, "=", value] => {
                self.persisted.insert((*name).to_owned(), (*value).to_owned());
            }
            ["SET", kind @ ("PERSIST" | "GLOBAL"), name, "=", value] => {
                self.settings.variables.insert((*name).to_owned(), (*value).to_owned());
                if *name == "super_read_only" {
                    self.settings
                        .variables
                        .insert("read_only".to_owned(), (*value).to_owned());
                }
                if *kind == "PERSIST" {
                    self.persisted.insert((*name).to_owned(), (*value).to_owned());
                }
            }
            ["INSTALL", "PLUGIN", name, ..] => {
                self.plugins.insert((*name).to_owned());
                self.settings
                    .variables
                    .insert(format!("{name}_enabled"), "OFF".to_owned());
            }
            ["CREATE", "USER", "IF", "NOT", "EXISTS", account, "IDENTIFIED", ..] => {
                let (user, host) = account.split_once('@').unwrap();
                self.accounts.push(Account {
                    user: user.trim_matches('\'').to_owned(),
                    host: host.trim_matches('\'').to_owned(),
                    plugin: "caching_sha2_password".to_owned(),
                    ..Account::default()
                });
            }
            ["ALTER", "USER", account, "ATTRIBUTE", ..] => {
                for known in &mut self.accounts {
                    known.is_marked |= *account == format!("'{}'@'{}'", known.user, known.host);
                }
            }
            ["GRANT", "bloodraven_kill", "TO", account] => {
                for known in &mut self.accounts {
                    known.has_kill_role |= *account == format!("'{}'@'{}'", known.user, known.host);
                }
            }
            ["GRANT", "bloodraven_session", "TO", _] => {}
            ["SET", "DEFAULT", "ROLE", _, "TO", account] => {
                for known in &mut self.accounts {
                    known.has_default_role |= *account == format!("'{}'@'{}'", known.user, known.host);
                }
            }
            ["GRANT", ..] => {
                let (list, rest) = sql.trim_start_matches("GRANT ").split_once(" ON ").unwrap();
                let (place, account) = rest.split_once(".* TO ").unwrap();
                let owned = self
                    .accounts
                    .iter_mut()
                    .find(|known| account == format!("'{}'@'{}'", known.user, known.host));
                if let Some(known) = owned {
                    let granted = known.granted.entry(place.trim_matches('`').to_owned()).or_default();
                    granted.extend(list.split(", ").map(str::to_owned));
                }
            }
            ["CHANGE", "REPLICATION", ..] => {
                if self.settings.channels.is_empty() {
                    self.settings.channels.push(default_channel());
                }
                self.settings.channels[0].auto_position = true;
                self.settings.channels[0].heartbeat_seconds = 1;
                self.settings.channels[0].runs = true;
            }
            ["CREATE", "DEFINER", ..] => {
                let file = include_str!("../../../../../bins/sidecar/guard.sql");
                let (_, event) = file.split_once(" DO\n").unwrap();
                let (body, _) = event.split_once("$$").unwrap();
                self.guard = Some(Guard {
                    enabled: true,
                    body: body.to_owned(),
                });
                self.guard_watches = true;
            }
            _ => {}
        }
    }
}

pub(crate) fn details(needs: &[Need]) -> String {
    needs
        .iter()
        .map(|need| format!("{:?}: {}\n", need.finding.site, need.finding.detail))
        .collect()
}
