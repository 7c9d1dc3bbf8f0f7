//! The real binaries against an unreliable API server: lost and late writes at every step of a run, a recreated group,
//! and sites removed from the spec.
//!
//! ```text
//! binaries ─► fault proxy ── the next PUT with this phase in it ─► kube-apiserver
//! ```

mod ambiguous;
pub(crate) mod fixture;
mod identity;
mod stalled;
