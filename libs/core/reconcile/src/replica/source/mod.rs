//! The plans that give a replica its source.

mod admission;
mod after_promotion;
mod convergence;
mod follow;
mod repoint;
mod spare;

pub use after_promotion::{FencedSource, sites_to_repoint};
pub use convergence::Convergence;
pub use follow::Follow;
pub use spare::Spare;
