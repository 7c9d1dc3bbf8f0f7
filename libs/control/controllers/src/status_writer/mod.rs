//! The status writer: the only controller that writes a run's record and issues its commands.

mod commands_given;
pub mod emergency;
pub mod group;
mod record;
pub mod record_writer;
pub mod router;
pub mod settle;
