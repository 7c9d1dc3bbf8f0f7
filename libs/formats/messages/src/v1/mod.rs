//! Version 1 of the messages.
//!
//! The payloads of facts and commands *are* the domain's [`Fact`](bloodraven_types::Fact) and
//! [`Command`](bloodraven_types::Command), for as long as their formats agree. If the domain changes in a way that the
//! schemas in `schemas/v1` do not allow, copy the old types here and add a conversion.
//!
//! # Ids
//!
//! A message's ID is `<runid>/<revision>/<name>/<attempt>`. Messages with the same ID are duplicates, and the first
//! copy wins. A command's attempt is 1 when it is first sent. For every other message, the sender picks a number that
//! increases even across restarts: the wall clock in milliseconds, or the last number plus one if the clock has not
//! advanced. Two messages with the same name and revision are therefore never mistaken for duplicates. They may differ
//! in content (`waiting` for another reason), or the second may replace a lost first. Resends of one message until the
//! stream stores it keep the same ID.

mod asyncapi;
mod codec;
mod id;
mod inquiry;
mod message;
mod names;
mod parts;
mod permissions;
mod schema;
mod subject;

pub use asyncapi::asyncapi;
pub use codec::{DecodeError, EncodeError, decode, encode};
pub use id::MessageId;
pub use inquiry::{cache_inquiry, manager_presence, program_presence, rights_inquiry, site_inquiry};
pub use message::{EmergencyRecord, GroupRecord, LARGEST_SET_BYTES, LeftOut, Message, Payload};
pub use names::{COMMANDS, FACTS, Kind, RECORDS, emergency_record_name, record_name};
pub use parts::{PARTS, Part, Role};
pub use permissions::{Permissions, inbox_prefix, nats_permissions};
pub use schema::schemas;
pub use subject::{
    GroupTokens, STREAM, STREAM_SUBJECTS, SubjectFilter, VERSION, decode_token, encode_token, group_subjects,
};
