//! What the record of a planned failover means for the rest of the group, and the inputs and outputs of its steps.

pub mod follow_up;
pub mod sites;
pub mod stage;
pub mod step;
