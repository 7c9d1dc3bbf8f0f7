//! The parts of the MySQL client/server protocol that a proxy must understand, without any I/O.
//!
//! `mysql_common` supplies the constants, the primitive encodings and the greeting. The other packets are here because
//! it cannot write them as a proxy must: a login with the client's collation and ordered attributes, or an OK packet.
//! No input makes a parser panic.

pub mod execute;
pub mod frame;
pub mod login;
mod reader;
pub mod reply;
pub mod response;
pub mod sql;

pub use mysql_common::constants::{CapabilityFlags, StatusFlags};
pub use reader::Malformed;
