//! The changes that make a [standby](bloodraven_group::standby) follow its source, and end that with a cutover.

pub mod applier;
pub mod cutover;
pub mod former_source;
pub mod handover;
pub mod head;
pub mod received;
pub mod record;
mod source;
pub mod writers;

pub use self::source::{Finding, SourceView, compare, is_merely_ahead, series};
