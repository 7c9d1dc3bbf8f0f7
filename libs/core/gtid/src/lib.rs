//! GTID set algebra for MySQL 8.3 and later, tagged GTIDs included.
//!
//! ```text
//! text of a server ─► FromStr ─► GtidSet ─► Display ─► canonical text
//!                                   │
//!              contains · union · subtract · intersect · count
//! ```
//!
//! A set maps each transaction source (a server UUID and an optional [`Tag`]) to its committed sequence numbers. Sets
//! are compared as sets, never as text: a server prints them sorted, deduplicated and split into lines, while a record,
//! an annotation or an administrator may write them in any form.
//!
//! # Grammar
//!
//! ```text
//! set      := blanks | member ("," member)* [","]
//! member   := uuid (":" [tag ":"] interval)+        a tag holds for the intervals that follow it
//! interval := number | number "-" number            1 ..= 9223372036854775806, start ≤ end
//! ```
//!
//! White space (space, tab, line breaks) may surround every token. A UUID may appear twice, and intervals may overlap,
//! touch or be out of order. All are merged.
//!
//! # Intentional differences from the server
//!
//! | text | server | here |
//! |---|---|---|
//! | `uuid:5-3` | accepted, means nothing | refused: a damaged set must not read as a smaller one |
//! | `uuid`, `uuid:tag` without an interval | accepted, means nothing | refused, for the same reason |
//! | `uuid:1,,uuid:2` and a comma at the start | accepted | refused: a member may have been lost; one comma at the end is fine |
//! | a tag with a letter beyond ASCII | accepted after the first character, stored as invalid text | refused |
//! | line break after each comma | printed | not printed |
//!
//! Like the server, the parser accepts UUIDs with or without dashes or in braces, in upper or lower case. They are
//! printed in lower case with dashes. [`parse_uuid`] does the same for `@@server_uuid`. This behaviour was compared
//! with MySQL 9.7.4, and `tests/real.rs` repeats the comparison.
//!
//! This crate uses no clock, socket, randomness or async.

mod error;
mod interval;
mod limits;
mod parse;
mod set;
mod tag;
mod text;

pub use error::{IntervalError, ParseGtidError};
pub use limits::MAXIMUM_SEQUENCE_NUMBER;
pub use parse::parse_uuid;
pub use set::GtidSet;
pub use tag::{Tag, TagError};
