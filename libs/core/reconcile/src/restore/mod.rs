//! The changes that a [restore](bloodraven_group::restore) makes to the status.

pub mod record;
