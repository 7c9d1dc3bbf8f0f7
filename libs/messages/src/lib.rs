//! The messages that the controllers exchange: envelope, names, subjects, codec and schemas.
//!
//! ```text
//! Fact, Command, Group ─► v1::Message ─encode─► bytes on bloodraven.v1.<namespace>.<group>.<kind>.<name>
//!                                     ◄─decode─
//! ```
//!
//! Each message version is a module. [`latest`] re-exports the newest one, and a reader that needs an older version
//! names its module. To add a version, copy the module, change the copy, add a conversion from the older version to the
//! newer module, and point [`latest`] at it. A schema published in `schemas/` may only gain optional fields and new
//! names, which older readers ignore.
//!
//! This crate does no I/O and makes no decisions.

pub mod latest;
pub mod v1;
