//! The limits of MySQL's GTIDs.

/// The highest sequence number a server assigns: 2^63 - 2.
pub const MAXIMUM_SEQUENCE_NUMBER: u64 = 9_223_372_036_854_775_806;
