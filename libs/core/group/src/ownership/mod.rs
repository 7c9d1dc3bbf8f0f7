//! Who may change the sites of a group: the claim and the holds.

pub mod claim;
pub mod hold;
