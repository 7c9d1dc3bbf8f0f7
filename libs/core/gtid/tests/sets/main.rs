//! The algebra of GTID sets, their text, and their cost.

mod algebra;
#[cfg(test)]
#[path = "../model/mod.rs"]
mod model;
mod reports;
mod size;
