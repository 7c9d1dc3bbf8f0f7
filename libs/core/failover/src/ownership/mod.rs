//! Who may change the sites of a group: the claim, holds, and the leader of each controller.

pub mod automation_hold;
pub mod claim;
pub mod claimant;
pub mod forgotten;
pub mod hold;
pub mod leadership;
