//! What `seed`, `verify` and the backups do with an administrator's session: queries, and exact copies and checksums of tables.

pub mod query;
pub mod table;
