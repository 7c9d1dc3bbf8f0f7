//! The messages that the controllers exchange: envelope, names, subjects, codec and schemas.
//!
//! ```text
//! Fact, Command, Group ─► v1::Message ─encode─► bytes on bloodraven.v1.<namespace>.<group>.<kind>.<name>
//!                                     ◄─decode─
//! ```
//!
//! Each message version is a module. To add a version, copy the module, change the copy, and add a conversion from the
//! older version to the newer one. A schema published in `schemas/` may only gain optional fields and new
//! names, which older readers ignore.
//!
//! This crate does no I/O and makes no decisions.

pub mod v1;
