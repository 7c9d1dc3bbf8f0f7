//! Plans each replica's source, threads, delay and acknowledgements.
//!
//! ```text
//! group ─► Desired ─┐
//!                   ├─► Plan::next ─► Err(Read)   the executor adds the result to the evidence, and asks again
//!         Evidence ─┘             └─► Ok(Step)    it clears the evidence, performs the actions, and goes on to the next stage
//! ```
//!
//! A plan is one pass over one site, in stages. A stage reads only what its decision turns out to need, and nothing that was
//! read before the previous stage's changes. A pass may end anywhere: the next one starts over from the servers and the object.
//!
//! | Mandate | Plan |
//! | --- | --- |
//! | [`Mandate::Unclaimed`], [`Mandate::AfterPromotion`] | [`Convergence`] |
//! | [`Mandate::AfterPromotion`], for the old primary of a planned failover | [`FencedSource`] |
//! | [`Mandate::SemiSync`] | [`Acknowledger`], and [`Commits`] for the primary |
//! | [`Mandate::Head`] | [`Follow`] |
//! | [`Mandate::Spare`] | [`Spare`] |
//!
//! A rollback and a restore already hold the role lock, and take their statements from [`changes`].

pub mod changes;
pub mod comparison;
mod desired;
mod evidence;
mod record;
mod result;
mod semi_sync;
mod source;
mod step;

pub use changes::{Change, Endpoint};
pub use desired::{Desired, Mandate};
pub use evidence::{Evidence, Member, Read, SourceState};
pub use record::{Generation, RecordChange};
pub use result::ConvergenceResult;
pub use semi_sync::{Acknowledger, Commits, StoppedMember};
pub use source::{Convergence, FencedSource, Follow, Spare, sites_to_repoint};
pub use step::{Action, Decision, Locking, Notice, Plan, Step, Then};
