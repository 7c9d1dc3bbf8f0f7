//! Errors from DNS queries and updates.

use std::io;
use std::time::Duration;

use bloodraven_ports::HostNotAllowed;
use domain::base::iana::Rcode;
use domain::base::message_builder::PushError;
use domain::base::name::FromStrError;
use domain::base::wire::ParseError;
use domain::tsig::ValidationError;

/// An error from a DNS query or update. No variant reveals a key's secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    /// A name in the spec is not a valid DNS name.
    #[error("spec.dns.{field} is {value:?}, which is not a valid DNS name: {source}")]
    Name {
        field: &'static str,
        value: String,
        #[source]
        source: FromStrError,
    },
    /// The name server is not an allowed host.
    #[error("spec.dns.rfc2136.server is not allowed: {0}")]
    NotAllowed(#[from] HostNotAllowed),
    /// The Secret does not contain a valid key.
    #[error("entry {entry} of Secret {secret} is not a base64-encoded TSIG key, as printed by tsig-keygen or keymgr")]
    Key { secret: String, entry: String },
    /// The message is too long.
    #[error("cannot build the DNS message: {0}")]
    TooLong(#[from] PushError),
    /// The connection could not be opened or was lost.
    #[error("the name server {server} cannot be reached: {source}")]
    Unreachable {
        server: String,
        #[source]
        source: io::Error,
    },
    /// The request timed out.
    #[error("the name server {server} did not respond within {after:?}")]
    TimedOut { server: String, after: Duration },
    /// The response cannot be parsed.
    #[error("the name server {server} sent a malformed response: {source}")]
    Unreadable {
        server: String,
        #[source]
        source: ParseError,
    },
    /// The name server rejected the request's signature, or the response's signature is invalid.
    #[error("TSIG authentication with the name server {server} failed for key {key}: {what}")]
    Signature {
        server: String,
        key: String,
        what: &'static str,
        #[source]
        source: ValidationError,
    },
    /// The name server is not authoritative for the zone.
    #[error(
        "the name server {server} is not authoritative for {name}; spec.dns.rfc2136.server must be the zone's primary"
    )]
    NotAuthoritative { server: String, name: String },
    /// The name server refused the message.
    #[error("the name server {server} returned {code} for {what}")]
    Refused { server: String, what: String, code: Rcode },
    /// The name server is authoritative for the name, but returned NOTAUTH without further detail.
    #[error(
        "the name server {server} returned NOTAUTH for an update of {name}: it rejects updates signed with the key {key}; check the \
         key's name and permissions on the server, and spec.dns.rfc2136.zone"
    )]
    KeyRefused { server: String, name: String, key: String },
    /// Someone else changed the record between the query and the update.
    #[error("the record of {name} was modified concurrently; it will be checked again")]
    Conflict { name: String },
    /// A name with a CNAME record cannot have other records.
    #[error(
        "{name} is an alias (CNAME) at the name server {server}, so it cannot have an address record; remove the alias"
    )]
    Alias { server: String, name: String },
    /// The name server accepted the update but does not return the new address.
    #[error("the name server {server} accepted the update but still returns {found} for {name} instead of {wanted}")]
    NotAnswered {
        server: String,
        name: String,
        wanted: String,
        found: String,
    },
}
