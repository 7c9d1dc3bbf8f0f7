//! The write lease: which server may take writes, how long an emergency waits before it opens another one, and why that is safe.
//!
//! ```text
//! sidecar beside the server ─► Holder       renew, fence in time, release            (never unfences)
//! sidecar of a peer         ─► Promises     failsafe promises, consent to an epoch   (kept on disk)
//! both, as one process      ─► Sidecar      looks, the guard, the self-test          (what its loop carries out)
//! manager and promoter      ─► change::*    what a conditioned write makes of the lease
//!                           ─► Waiter       may this candidate be opened now, and by which proof
//! ```
//!
//! # How an emergency uses it
//!
//! 1. Read the lease and write [`change::revoked`] over it, conditioned on the version that was read. The *answer* of that
//!    write makes a [`Waiter`]: [`Waiter::revoked`] with the monotonic moment at which the answer came, or at which the version that it has
//!    overwritten was read first. If the lease that
//!    was overwritten was [`Released`](bloodraven_types::LeaseState::Released), that is proof at once.
//! 2. Ask each candidate's sidecar for its consent to the new epoch: [`Waiter::consented`]. A candidate without consent is
//!    not promotable: [`Verdict::NoConsent`].
//! 3. Ask [`Waiter::verdict`] for a candidate until it says [`Verdict::Open`]. A live read that proves the former holder's
//!    server fenced, and a newer version of the lease that is Released and was overwritten by another conditioned write,
//!    end the wait early ([`Waiter::fence_proven`], [`Waiter::revoked_again`]).
//! 4. Give the lease to the candidate by [`change::granted`] over the very version that the revocation made. When that write is refused
//!    another program has written since: begin again at 1. The target is opened within [`OPEN_WITHIN`] of sending it.
//!
//! After a crash there is no Waiter any more: begin again at 1, the wait counts from zero.
//!
//! # Why it is safe
//!
//! The old primary takes writes at t only if a renewal that it sent at s ≤ t was accepted before the revocation r, so
//! t < s + D ≤ r + D. The revocation is accepted over one version alone: where that is a renewal and had been read at o < r already, nothing was
//! accepted in between, and t < o + D. Or it does if the target's sidecar made a promise on a request sent at s before its consent, so t < s + D ≤ the
//! end of that promise. The target is opened only after r (or o) + D + margin and after that end. D is the duration that is
//! *recorded* in the lease. `tests/lease` tests the margins with clocks that drift; the simulator plays holders, peers and
//! waiters whose processes pause and restart, and whose links break in either direction.

pub mod change;
pub mod holder;
pub mod sidecar;

mod promises;
mod waiter;

pub use change::OPEN_WITHIN;
pub use holder::{Action, FenceCause, GuardTimeout, Holder, HolderSettings, Input, PeerAnswer, ServerState};
pub use promises::{PromiseRecord, Promises};
pub use waiter::{AckersStopped, Proof, Verdict, Waiter};
