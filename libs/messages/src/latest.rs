//! The newest message version. Items are re-exported by name, so that a version change is visible in this file.

pub use crate::v1::{
    COMMANDS, DecodeError, EmergencyRecord, EncodeError, FACTS, GroupRecord, GroupTokens, Kind, LARGEST_SET_BYTES,
    LeftOut, Message, MessageId, PARTS, Part, Payload, Permissions, RECORDS, Role, STREAM, STREAM_SUBJECTS,
    SubjectFilter, VERSION, asyncapi, cache_inquiry, decode, decode_token, emergency_record_name, encode, encode_token,
    group_subjects, inbox_prefix, manager_presence, nats_permissions, program_presence, record_name, rights_inquiry,
    schemas, site_inquiry,
};
