//! The fuzz targets.

use std::fmt::Debug;

use bloodraven_gtid::{GtidSet, parse_uuid};
use bloodraven_messages::v1::{Message, decode, encode};
use bloodraven_mysql_protocol::login::{self, Greeting, Login};
use bloodraven_mysql_protocol::reply::{self, OkPacket, ServerError};
use bloodraven_mysql_protocol::response::{Response, Shape};
use bloodraven_mysql_protocol::{CapabilityFlags, execute, sql};
use bloodraven_types::annotation::{PlannedFailoverRequest, RequestError, RunSince};
use bloodraven_types::marker::{SCHEMA_VERSION, TerminalMarker};

/// A target's name, which is also the name of its corpus, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// Every target.
pub const TARGETS: [Target; 6] = [
    ("annotation", annotation),
    ("run_since", run_since),
    ("gtid", gtid),
    ("envelope", envelope),
    ("marker", marker),
    ("mysql", mysql),
];

/// Maximum length of a GTID error: the longest excerpt of a set plus room for the message.
const LONGEST_GTID_ERROR: usize = 1024;

/// Fuzzes the proxy's parsers with one packet, and with the response whose frames are the input's lines. A packet that
/// the proxy writes again keeps its meaning.
pub fn mysql(bytes: &[u8]) {
    if let Ok(greeting) = Greeting::parse(bytes) {
        let again = Greeting::parse(&greeting.encode());
        assert_property(again == Ok(greeting), "a greeting does not round-trip", &again);
    }
    if let Ok(mut login) = Login::parse(bytes) {
        let _ = login.parse_change_user(bytes);
        login.capabilities |= Login::LAYOUT;
        assert_property(
            Login::parse(&login.encode()) == Ok(login),
            "a login does not round-trip",
            &bytes,
        );
    }
    if let Ok(error) = ServerError::parse(bytes) {
        assert_property(
            error.encode().get(1..) == bytes.get(1..),
            "an error does not round-trip",
            &error,
        );
    }
    if let Ok(ok) = OkPacket::parse(bytes) {
        let is_same = |again: OkPacket<'_>| again.changes().eq(ok.changes()) && again.warnings == ok.warnings;
        assert_property(
            OkPacket::parse(&ok.encode(|_| true)).is_ok_and(is_same),
            "an OK packet does not round-trip",
            &ok,
        );
    }
    let _ = (
        login::parse_auth_switch(bytes),
        reply::parse_column_type(bytes),
        reply::parse_text_row(bytes),
    );
    let _ = (
        sql::scan(bytes, sql::Dialect::default()),
        sql::assigned_variables(
            bytes,
            sql::Dialect {
                no_backslash_escapes: true,
                ansi_quotes: true,
                encoding: sql::Encoding::ShiftJis,
            },
        ),
        sql::parse_kill(bytes),
    );
    execute::insert_parameter_types(
        &mut bytes.to_vec(),
        9,
        execute::parameter_types(bytes, 1).unwrap_or_default(),
    );
    for shape in [Shape::Results, Shape::Prepared, Shape::Rows, Shape::Text] {
        for capabilities in [CapabilityFlags::empty(), CapabilityFlags::CLIENT_DEPRECATE_EOF] {
            let mut response = Response::new(shape, capabilities);
            for frame in bytes.split(|byte| *byte == b'\n') {
                let (was_done, part) = (response.is_done(), response.advance(frame));
                assert_property(!was_done || part.is_err(), "a complete response accepts a frame", &part);
            }
        }
    }
}

/// Fuzzes the planned-failover annotation. Accepted input matches the grammar and round-trips. Rejected input is quoted
/// in the error and counted under a site name of bounded length (PF-REQ-02, PF-REQ-03, PF-REQ-04).
pub fn annotation(bytes: &[u8]) {
    let Ok(value) = std::str::from_utf8(bytes) else { return };
    match PlannedFailoverRequest::parse(value) {
        Ok(request) => {
            let known = |c: char| c.is_ascii_alphanumeric() || "._/+-:=".contains(c);
            assert_property(
                value.chars().all(known),
                "a character outside the grammar was accepted",
                &request,
            );
            let again = PlannedFailoverRequest::parse(&request.to_string());
            assert_property(
                again.as_ref() == Ok(&request),
                "a request does not round-trip",
                &(&request, &again),
            );
        }
        Err(error) => {
            assert_property(
                error == RequestError::TooLong || error.to_string().contains(&format!("{value:?}")),
                "the error does not quote the input",
                &error,
            );
            let site = RequestError::requested_site(value);
            assert_property(site.as_str().len() <= 63, "a metric's label is not bounded", &site);
        }
    }
}

/// Fuzzes the per-run annotations. Accepted input round-trips (PF-CLM-06, PF-DUR-03).
pub fn run_since(bytes: &[u8]) {
    let Ok(value) = std::str::from_utf8(bytes) else { return };
    let Ok(read) = RunSince::parse(value) else { return };
    let again = RunSince::parse(&read.to_string());
    assert_property(
        again.as_ref().ok() == Some(&read),
        "a run and its time do not round-trip",
        &(&read, &again),
    );
}

/// Fuzzes GTID sets. A set round-trips through its text form, the two sets in the input obey the laws of set algebra,
/// and an error is short for any input.
pub fn gtid(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    // The UUID parser must not panic on the same input either.
    let _ = parse_uuid(text);
    let (one, other) = text.split_once('\0').unwrap_or((text, ""));
    let (Some(one), Some(other)) = (set(one), set(other)) else {
        return;
    };
    let (union, common) = (one.union(&other), one.intersect(&other));
    let rest = one.subtract(&other);
    let both = &(&one, &other);
    assert_property(rest.union(&common) == one, "a - b and a & b do not make a", both);
    assert_property(rest.intersect(&other).is_empty(), "a - b intersects b", both);
    assert_property(
        union.contains(&one) && union.contains(&other),
        "a | b does not hold both",
        both,
    );
    assert_property(
        one.contains(&other) == other.subtract(&one).is_empty(),
        "contains and subtract differ",
        both,
    );
    assert_property(
        union.count() + common.count() == one.count() + other.count(),
        "the counts do not add up",
        both,
    );
    assert_property(union == other.union(&one), "a | b is not b | a", both);
}

fn set(text: &str) -> Option<GtidSet> {
    match text.parse::<GtidSet>() {
        Ok(set) => {
            let again = set.to_string().parse();
            assert_property(again.as_ref() == Ok(&set), "a set does not round-trip", &(&set, &again));
            Some(set)
        }
        Err(error) => {
            assert_property(
                error.to_string().len() <= LONGEST_GTID_ERROR,
                "the error message is too long",
                &error,
            );
            None
        }
    }
}

/// Fuzzes terminal markers. An accepted marker has the only schema version that counts as proof, and round-trips
/// (PF-DUR-04, PF-DUR-06).
pub fn marker(bytes: &[u8]) {
    let Ok(value) = std::str::from_utf8(bytes) else { return };
    let Ok(read) = TerminalMarker::parse(value) else { return };
    assert_property(
        read.schema_version == SCHEMA_VERSION,
        "another version is accepted",
        &read,
    );
    let written = match serde_json::to_string(&read) {
        Ok(written) => written,
        Err(error) => panic!("a parsed value cannot be serialized: {error}: {read:?}"),
    };
    let again = TerminalMarker::parse(&written);
    assert_property(
        again.as_ref().ok() == Some(&read),
        "a marker does not round-trip",
        &(&read, &again),
    );
}

/// Fuzzes envelopes. An accepted message round-trips and is accepted only on its own subject (B49: a component can send
/// only the messages that its subject allows).
pub fn envelope(bytes: &[u8]) {
    let Ok(message) = decode(None, bytes) else { return };
    let written = encoded(&message);
    let again = match decode(Some(&message.subject()), &written) {
        Ok(again) => again,
        Err(error) => panic!("a message is rejected on its own subject: {error}: {message:?}"),
    };
    // Compare the encodings, because times are written in milliseconds but the input may be more precise.
    assert_property(
        encoded(&again) == written,
        "a message's encoding does not round-trip",
        &(&message, &again),
    );
    assert_property(
        again.about == message.about && again.id() == message.id(),
        "a message's identity does not round-trip",
        &(&message, &again),
    );
    let other = format!("{}x", message.subject());
    assert_property(
        decode(Some(&other), &written).is_err(),
        "a message is accepted on another subject",
        &message,
    );
}

fn encoded(message: &Message) -> Vec<u8> {
    match encode(message) {
        Ok(bytes) => bytes,
        Err(error) => panic!("a parsed value cannot be serialized: {error}: {message:?}"),
    }
}

#[track_caller]
fn assert_property(property: bool, what: &str, values: &dyn Debug) {
    assert!(property, "{what}: {values:?}");
}
