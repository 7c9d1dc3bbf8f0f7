//! NATS permissions: each client is limited to the subjects that it needs. This module also generates the server
//! configuration.
//!
//! The server does not check the subject to which it sends a reply. A client that could change the stream, or get a message
//! without the API's wrapper, could therefore make the server itself publish a command. Only the controller that sends
//! commands manages the stream, and no user has access to `DIRECT.GET`. A consumer remains such a way to send an empty
//! request to the API, which suffices to delete a consumer or the stream. The read-only user therefore has none.

use std::fmt::{self, Write as _};

use super::inquiry::{cache_inquiry, program_presence, rights_inquiry, wildcard_subjects};
use super::names::Kind;
use super::parts::{PARTS, Part, Role};
use super::subject::{STREAM, STREAM_SUBJECTS, SubjectFilter, encode_token};

/// The subject prefix of the JetStream API.
const JETSTREAM_API_PREFIX: &str = "$JS.API";

/// The permissions of one NATS user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The subjects that the user may publish to.
    pub publish: Vec<String>,
    /// Exceptions to `publish`.
    pub not_publish: Vec<String>,
    /// The subjects that the user may subscribe to.
    pub subscribe: Vec<String>,
    /// Whether the user may send one reply to each request.
    pub answers: bool,
}

/// The prefix of the reply subjects of the named client.
pub fn inbox_prefix(client: &str) -> String {
    format!("_INBOX.{}", encode_token(client))
}

impl Part {
    /// The NATS user name, which is the name of the executable.
    pub fn user(&self) -> String {
        match self.role {
            Role::Reader => self.program.to_owned(),
            Role::Requester | Role::Recorder | Role::Executor | Role::Manager => format!("bloodraven-{}", self.program),
        }
    }

    /// The variable in the server's configuration that holds the user's password.
    pub fn password_variable(&self) -> String {
        format!("{}_PASSWORD", self.user().replace('-', "_").to_uppercase())
    }

    /// The client's NATS permissions.
    pub fn permissions(&self) -> Permissions {
        let mut permissions = Permissions {
            publish: self
                .facts
                .iter()
                .map(|&name| SubjectFilter::fact(name).subject())
                .collect(),
            not_publish: Vec::new(),
            subscribe: vec![format!("{}.>", inbox_prefix(self.program))],
            answers: self.role != Role::Reader,
        };
        let subscribe = &mut permissions.subscribe;
        subscribe.extend(self.commands.iter().map(|&name| SubjectFilter::command(name).subject()));
        if self.role != Role::Reader {
            subscribe.push(rights_inquiry(self.program));
        }
        if self.commands.contains(&"sync-cache") {
            subscribe.push(cache_inquiry());
        }
        match self.role {
            Role::Requester => {}
            Role::Recorder => {
                subscribe.push(SubjectFilter::FACTS.subject());
                let publish = &mut permissions.publish;
                publish.extend([Kind::Command, Kind::Record].map(|kind| SubjectFilter { kind, name: None }.subject()));
                publish.extend(wildcard_subjects());
                publish
                    .extend(["CREATE", "UPDATE"].map(|verb| format!("{JETSTREAM_API_PREFIX}.STREAM.{verb}.{STREAM}")));
                publish.extend(consumer_subjects(self.program));
            }
            Role::Executor | Role::Manager => {
                subscribe.push(SubjectFilter::RECORDS.subject());
                subscribe.push(program_presence(self.program));
                permissions.publish.extend(consumer_subjects(self.program));
            }
            Role::Reader => permissions.allow_stream_reads(),
        }
        if self.role == Role::Manager {
            permissions.subscribe.extend(wildcard_subjects());
            permissions
                .publish
                .extend([program_presence("*"), rights_inquiry("*"), cache_inquiry()]);
        }
        permissions
    }
}

impl Permissions {
    /// Allows `runs`, and the commands of the NATS CLI that read without a consumer.
    fn allow_stream_reads(&mut self) {
        self.subscribe.push(STREAM_SUBJECTS.to_owned());
        let api = |request: &str| format!("{JETSTREAM_API_PREFIX}.{request}");
        self.publish.extend(["STREAM.LIST", "STREAM.NAMES"].map(api));
        let of_stream = ["STREAM.INFO", "STREAM.MSG.GET", "CONSUMER.LIST", "CONSUMER.NAMES"];
        self.publish
            .extend(of_stream.map(|request| api(&format!("{request}.{STREAM}"))));
        self.publish.push(api(&format!("CONSUMER.INFO.{STREAM}.*")));
    }
}

/// The subjects that a controller needs to use its own durable consumer.
fn consumer_subjects(durable: &str) -> Vec<String> {
    let mut subjects = vec![format!("{JETSTREAM_API_PREFIX}.STREAM.INFO.{STREAM}")];
    subjects.extend(
        ["CREATE", "INFO", "DELETE", "MSG.NEXT"]
            .map(|verb| format!("{JETSTREAM_API_PREFIX}.CONSUMER.{verb}.{STREAM}.{durable}")),
    );
    subjects.extend(acknowledgements(durable));
    subjects
}

/// Servers from 2.14 on can put their domain and a hash of the account before the stream.
fn acknowledgements(consumer: &str) -> [String; 2] {
    ["", "*.*."].map(|origin| format!("$JS.ACK.{origin}{STREAM}.{consumer}.>"))
}

/// The contents of `k8s/nats/permissions.conf`, with one user for each client. The committed file must match.
pub fn nats_permissions() -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write_configuration(&mut text);
    text
}

fn write_configuration(out: &mut String) -> fmt::Result {
    writeln!(
        out,
        "# NATS permissions for each component; see k8s/docs/6-reference/security.md. Generated by `cargo xtask schema`; do not edit."
    )?;
    writeln!(out, "authorization {{")?;
    writeln!(out, "  users = [")?;
    for part in &PARTS {
        let permissions = part.permissions();
        writeln!(out, "    {{")?;
        writeln!(out, "      user: \"{}\"", part.user())?;
        writeln!(out, "      password: ${}", part.password_variable())?;
        writeln!(out, "      permissions: {{")?;
        writeln!(out, "        publish: {{")?;
        write_subjects(out, "allow", &permissions.publish)?;
        write_subjects(out, "deny", &permissions.not_publish)?;
        writeln!(out, "        }}")?;
        writeln!(out, "        subscribe: {{")?;
        write_subjects(out, "allow", &permissions.subscribe)?;
        writeln!(out, "        }}")?;
        if permissions.answers {
            writeln!(out, "        allow_responses: true")?;
        }
        writeln!(out, "      }}")?;
        writeln!(out, "    }}")?;
    }
    writeln!(out, "  ]")?;
    writeln!(out, "}}")
}

fn write_subjects(out: &mut String, rule: &str, subjects: &[String]) -> fmt::Result {
    if subjects.is_empty() {
        return Ok(());
    }
    writeln!(out, "          {rule}: [")?;
    for subject in subjects {
        writeln!(out, "            \"{subject}\"")?;
    }
    writeln!(out, "          ]")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publishers_of(subject: &str) -> Vec<&'static str> {
        let may = |part: &&Part| {
            let permissions = part.permissions();
            let lists = |subjects: &[String]| subjects.iter().any(|listed| matches(listed, subject));
            lists(&permissions.publish) && !lists(&permissions.not_publish)
        };
        PARTS.iter().filter(may).map(|part| part.program).collect()
    }

    fn matches(allowed: &str, subject: &str) -> bool {
        let (mut allowed, mut subject) = (allowed.split('.'), subject.split('.'));
        loop {
            match (allowed.next(), subject.next()) {
                (Some(">"), Some(_)) | (None, None) => return true,
                (Some(wanted), Some(token)) if wanted == "*" || wanted == token => {}
                (_, _) => return false,
            }
        }
    }

    /// Only the status writer publishes commands and records and changes the stream. Only a fact's owners publish it.
    #[test]
    fn only_their_owners_may_publish() {
        for (subject, expected) in [
            ("bloodraven.v1.default.orders.command.fence", &["status-writer"][..]),
            ("bloodraven.v1.default.orders.record.fencing", &["status-writer"]),
            ("$JS.API.STREAM.UPDATE.BLOODRAVEN_RUNS", &["status-writer"]),
            ("$JS.API.STREAM.CREATE.BLOODRAVEN_RUNS", &["status-writer"]),
            ("$JS.API.STREAM.DELETE.BLOODRAVEN_RUNS", &[]),
            ("$JS.API.STREAM.MSG.GET.BLOODRAVEN_RUNS", &["kubectl-bloodraven"]),
            ("$JS.API.STREAM.MSG.DELETE.BLOODRAVEN_RUNS", &[]),
            ("$JS.API.DIRECT.GET.BLOODRAVEN_RUNS", &[]),
            ("$JS.API.CONSUMER.CREATE.BLOODRAVEN_RUNS", &[]),
            ("$JS.API.CONSUMER.CREATE.BLOODRAVEN_RUNS.fencer", &["fencer"]),
            ("$JS.API.CONSUMER.CREATE.BLOODRAVEN_RUNS.pager", &[]),
            ("$JS.API.CONSUMER.MSG.NEXT.BLOODRAVEN_RUNS.pager", &[]),
            ("$JS.API.CONSUMER.DELETE.BLOODRAVEN_RUNS.fencer", &["fencer"]),
            ("$JS.ACK.BLOODRAVEN_RUNS.fencer.1.2.3.4.5", &["fencer"]),
            ("$JS.ACK._.hash.BLOODRAVEN_RUNS.fencer.1.2.3.4.5", &["fencer"]),
            ("bloodraven.v1.default.orders.fact.fenced", &["fencer"]),
            (
                "bloodraven.v1.default.orders.fact.unfence-failed",
                &["fencer", "promoter"],
            ),
            ("bloodraven.v1.default.orders.fact.requested", &["admission"]),
            ("bloodraven.v1.default.orders.fact.refused", &["topology-manager"]),
            ("bloodraven.inquiry.v1.dragonfly-promoter.cache", &["topology-manager"]),
            ("_INBOX.fencer.1", &[]),
        ] {
            assert_eq!(publishers_of(subject), expected, "{subject}");
        }
    }

    /// No client can subscribe to another client's replies.
    #[test]
    fn answers_are_heard_by_who_has_asked() {
        for part in &PARTS {
            let heard = part.permissions().subscribe;
            let inboxes: Vec<_> = heard.iter().filter(|subject| subject.starts_with("_INBOX")).collect();
            assert_eq!(inboxes, [&format!("_INBOX.{}.>", part.program)]);
        }
    }
}
