//! What the record of a planned failover means for the rest of the group, and the inputs and outputs of its steps.

pub mod deadlines;
pub mod follow_up;
pub mod legacy_block;
pub mod settlement;
pub mod sites;
pub mod spare_ackers;
pub mod stage;
pub mod step;
