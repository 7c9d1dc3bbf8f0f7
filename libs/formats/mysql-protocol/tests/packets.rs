//! Properties of the framing, the response tracker and the SQL scanner. `libs/testing/fuzz` covers malformed input.

use bloodraven_mysql_protocol::CapabilityFlags;
use bloodraven_mysql_protocol::execute::{insert_parameter_types, parameter_types};
use bloodraven_mysql_protocol::frame::{HEADER_BYTES, MAX_PAYLOAD, parse_header, put_packet};
use bloodraven_mysql_protocol::response::{Part, Response, Shape};
use bloodraven_mysql_protocol::sql::{
    Dialect, Encoding, Kill, assigned_variables, may_change_definitions, parse_kill, scan,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// Any sequence of results ends exactly at its last frame, whatever the rows contain.
    #[test]
    fn a_response_ends_at_its_last_frame(
        results in vec((0..5_u8, vec((0..=0xfd_u8, vec(any::<u8>(), 0..9)), 0..4)), 1..4),
        has_eof: bool,
        fails: bool,
    ) {
        let mut frames = Vec::new();
        for (index, (columns, rows)) in results.iter().enumerate() {
            let status = if index + 1 < results.len() { 8 } else { 0 };
            if *columns == 0 {
                frames.push(vec![0, 0, 0, status, 0, 0, 0]);
                continue;
            }
            frames.push(vec![*columns]);
            frames.extend((0..*columns).map(|_| b"\x03def".to_vec()));
            frames.extend(has_eof.then(|| vec![0xfe, 0, 0, status, 0]));
            frames.extend(rows.iter().map(|(first, rest)| [&[*first], &rest[..]].concat()));
            frames.push([0xfe, 0, 0, status, 0, 0, 0][..if has_eof { 5 } else { 7 }].to_vec());
        }
        if fails {
            *frames.last_mut().unwrap() = b"\xff\x25\x05#70100interrupted".to_vec();
        }
        let capabilities = if has_eof { CapabilityFlags::empty() } else { CapabilityFlags::CLIENT_DEPRECATE_EOF };
        let mut response = Response::new(Shape::Results, capabilities);
        for frame in &frames {
            prop_assert!(!response.is_done());
            response.advance(frame)?;
        }
        prop_assert!(response.is_done());
    }

    /// Inserting the types gives the packet that a client would have sent with them, and never inserts them twice.
    #[test]
    fn omitted_types_are_inserted(types in vec(any::<[u8; 2]>(), 1..40), values in vec(any::<u8>(), 0..20)) {
        let (count, head) = (u16::try_from(types.len())?, vec![0; 10 + types.len().div_ceil(8)]);
        let (types, mut packet) = (types.concat(), [&head[..], &[0], &values].concat());
        prop_assert_eq!(parameter_types(&packet, count), None);
        for _ in 0..2 {
            insert_parameter_types(&mut packet, count, &types);
            prop_assert_eq!(&packet, &[&head[..], &[1], &types, &values].concat());
            prop_assert_eq!(parameter_types(&packet, count), Some(&types[..]));
        }
    }

    /// Text in a string or a comment has no effect, and does not hide what follows it.
    #[test]
    fn data_is_not_scanned(data in r#"(@a|ROW_COUNT\(\)|;CALL p|'|"|\\|`|#|-- | ){0,8}"#, escapes: bool) {
        let quoted = if escapes { data.replace('\\', "\\\\").replace('\'', "\\'") } else { data.replace('\'', "''") };
        let text = format!("SELECT '{quoted}' /* {data} */ -- {data}\n");
        let dialect = Dialect { no_backslash_escapes: !escapes, ..Dialect::default() };
        prop_assert_eq!(scan(text.as_bytes(), dialect), scan(b"SELECT 1", dialect));
        prop_assert!(scan((text + ", FOUND_ROWS()").as_bytes(), dialect).reads.found_rows);
    }
}

/// A row that fills its frames exactly ends with an empty frame, and none of its frames is taken for a terminator.
#[test]
fn large_rows_span_frames() {
    for (length, expected) in [(MAX_PAYLOAD, [MAX_PAYLOAD, 0]), (MAX_PAYLOAD + 5, [MAX_PAYLOAD, 5])] {
        let mut out = Vec::new();
        put_packet(&mut out, &mut 255, &vec![0xfe; length]);
        let (first, second) = out.split_at(HEADER_BYTES + MAX_PAYLOAD);
        assert_eq!(
            [parse_header(first), parse_header(second)],
            [Some((expected[0], 255)), Some((expected[1], 0))]
        );
        let mut response = Response::new(Shape::Rows, CapabilityFlags::empty());
        assert_eq!(response.advance(&first[HEADER_BYTES..]), Ok(Part::Row));
        assert_eq!(response.advance(&second[HEADER_BYTES..]), Ok(Part::Other));
        assert!(!response.is_done());
    }
}

/// A function or variable reads the history of the session unless an earlier statement of the batch has replaced it.
#[test]
fn reads_of_history_are_found() {
    for (text, expected) in [
        ("select row_count ( )", Some("ROW_COUNT()")),
        ("/*!80000 SHOW COUNT(*) WARNINGS */", Some("the list of warnings")),
        ("SELECT @@session.identity", Some("LAST_INSERT_ID()")),
        ("SELECT row_count, t.identity, LAST_INSERT_ID(5) FROM t", None),
        ("UPDATE t SET n = 1; SELECT ROW_COUNT()", None),
        ("CREATE PROCEDURE p() SELECT FOUND_ROWS()", None),
        ("SHOW CREATE TABLE errors", None),
        ("SET @a = 1; SELECT `found_rows`()", Some("FOUND_ROWS()")),
        ("SELECT 1; SELECT FOUND_ROWS()", None),
    ] {
        let reads = scan(text.as_bytes(), Dialect::default()).reads;
        assert_eq!(reads.common_with(reads), expected, "{text}");
    }
}

/// A byte that only looks like an escape does not hide the rest of the text.
#[test]
fn strings_end_as_the_dialect_says() {
    let plain = Dialect::default();
    for (text, dialect) in [
        (
            &b"SELECT '\x95\\', @@identity"[..],
            Dialect {
                encoding: Encoding::of(b"sjis"),
                ..plain
            },
        ),
        (
            b"SELECT 1 AS \xb0`, @@identity",
            Dialect {
                encoding: Encoding::of(b"gbk"),
                ..plain
            },
        ),
        (
            br#"SELECT "\", @@identity"#,
            Dialect {
                ansi_quotes: true,
                ..plain
            },
        ),
        (br"SET sql_mode = @mode; SELECT '\', @@identity", plain),
    ] {
        assert!(scan(text, dialect).reads.last_insert_id, "{}", text.escape_ascii());
    }
}

/// State is found whether or not the server skips a versioned comment.
#[test]
fn a_skipped_comment_hides_nothing() {
    for text in [
        "SELECT GET_LOCK /*!99999 x */ ('a', 0)",
        "SELECT /*!99999 ' */ GET_LOCK('b', 0) /* ' */",
        "CREATE /*!100103 OR REPLACE */ /*!32302 TEMPORARY */ TABLE t SELECT 1",
        "DO /*!80400 GET_LOCK('c', 0), */ 1",
    ] {
        assert!(scan(text.as_bytes(), Dialect::default()).may_pin, "{text}");
    }
}

/// A running statement may be a definition if its verb says so, or if the server has truncated it before the verb.
#[test]
fn definitions_are_recognised_by_their_start() {
    for (text, expected) in [
        ("/*!50003 create*/ /*!50003 TRIGGER", true),
        ("-- V2\nRENAME TABLE a TO b", true),
        ("/* a long header", true),
        ("/* CREATE */ SELECT 1", false),
    ] {
        assert_eq!(may_change_definitions(text.as_bytes()), expected, "{text}");
    }
}

/// The targets of `SET` are found in each notation, and user variables and columns are not.
#[test]
fn assigned_variables_are_found() {
    let text = b"SET a = 1, @b = 2, @@C := 3, @@session.d = 'e = 1', SESSION f = 4; UPDATE t SET g = 1";
    assert_eq!(assigned_variables(text, Dialect::default()), ["a", "c", "d", "f"]);
}

/// Only a text that is exactly one `KILL` of a literal ID is recognised.
#[test]
fn kill_is_recognised() {
    assert_eq!(
        parse_kill(b"/* x */ kill query 7;"),
        Some(Kill { id: 7, is_query: true })
    );
    assert_eq!(parse_kill(b"KILL 7"), Some(Kill { id: 7, is_query: false }));
    for text in ["KILL 7 + 1", "KILL 7; DO 1", "KILL @id", "SELECT 7"] {
        assert_eq!(parse_kill(text.as_bytes()), None, "{text}");
    }
}
