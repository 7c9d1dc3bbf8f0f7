//! The write lease: which server may accept writes, how long an emergency failover waits before it promotes another,
//! and why that is safe.
//!
//! ```text
//! primary's sidecar    ─► Holder       renew, fence in time, release            (never unfences)
//! peer's sidecar       ─► Promises     failsafe promises, consent to an epoch   (persisted on disk)
//! both, in one process ─► Sidecar      probes, the guard, the self-test         (work for the sidecar's loop)
//! manager and promoter ─► change::*    the lease content for each conditional write
//!                      ─► Waiter       whether a candidate may be made writable now, and by which proof
//! ```
//!
//! # Use in an emergency failover
//!
//! 1. Read the lease and overwrite it with [`change::revoke_lease`], conditional on the version that was read. Create a
//!    [`Waiter`] from the *response* to that write: call [`Waiter::from_revocation`] with the monotonic time of the response,
//!    or, if the overwritten version is a renewal and not a grant, the time at which it was first read. If the lease was
//!    [`Released`](bloodraven_types::LeaseState::Released), no wait is needed.
//! 2. Ask each candidate's sidecar to consent to the new epoch ([`Waiter::record_consent`]). A candidate without consent
//!    cannot be promoted ([`Verdict::NoConsent`]).
//! 3. Poll [`Waiter::verdict`] for a candidate until it returns [`Verdict::MakeWritable`]. The wait ends early if a live read
//!    proves that the former holder's server is fenced ([`Waiter::record_fence_proof`]), if another conditional write
//!    overwrites a newer, released version of the lease ([`Waiter::after_repeated_revocation`]), or if so many acknowledgers
//!    have stopped that the former holder cannot complete a commit ([`Proof::AckersStopped`]).
//! 4. Grant the lease to the candidate with [`change::grant_lease`], conditional on the exact version that the revocation
//!    created. If the write is rejected, another process has written the lease: restart at step 1. Make the target
//!    writable within [`MAKE_WRITABLE_WINDOW`] of sending the grant.
//!
//! A crash loses the `Waiter`. Restart at step 1; the wait starts from zero.
//!
//! # Safety argument
//!
//! Failed probes do not prove that a primary has stopped: it may be partitioned from the controllers and still serve clients.
//! It must therefore fence itself by a deadline that the failover can compute without reaching it.
//!
//! Let D be the duration *recorded* in the lease, and r the time of the revocation. The former primary accepts writes
//! at time t in only two cases:
//!
//! 1. A renewal that it sent at s ≤ t was accepted before r, so t < s + D ≤ r + D. The revocation overwrites exactly
//!    one version. If that version is a renewal and was already read at o < r, no write was accepted in between, so t <
//!    o + D.
//! 2. The target's sidecar made a promise, before it consented, for a request sent at s. Then t < s + D ≤ the expiry of
//!    that promise. If the target is not one of the peers that the lease names, the holder never asks it, so one of those
//!    peers must also consent, and its promise bounds t instead.
//!
//! Without one of the proofs of step 3, the target is made writable only after r (or o) + D + margin, and after that promise
//! has expired. If the proof is that the acknowledgers have stopped, the former primary may still be writable, but its commits
//! never return success. [`bloodraven_group::durability`] explains why.
//!
//! The argument assumes that monotonic clocks run at nearly the same rate, and that the sidecar or the guard can run when
//! the deadline passes. If the whole host is suspended, neither can, and mysqld is briefly writable after it resumes. Only
//! semi-synchronous replication keeps those commits from returning success.
//!
//! `tests/lease` tests the margins with clocks that run up to 1.5% fast or slow. The simulator runs holders, peers and waiters
//! whose processes pause and restart, and whose links fail in either direction.
//!
//! # Example
//!
//! With D = 4 s and a margin of 0.5 s, the network cuts the primary `iad` off from the API server and from `pdx`.
//!
//! ```text
//! 0.0 s  iad's sidecar sends a renewal, which is accepted. It may keep its server writable until 3.5 s
//! 0.1 s  the partition begins. Later renewals fail, and so do the requests for a promise from pdx
//! 1.0 s  the topology manager reads that version, which no renewal replaces
//! 3.0 s  the topology manager revokes exactly that version, and pdx's sidecar consents: it promises nothing more to iad
//! 3.5 s  iad's sidecar fences its server. If the sidecar is dead, the guard in mysqld fences it
//! 5.5 s  D and the margin have passed since the read at 1.0 s. The promoter grants the lease to pdx, and makes it writable
//! ```
//!
//! Nobody had to reach `iad`, and no two clocks were compared: each side measures a duration on its own. If only the API server
//! had been unreachable, `pdx` would have kept promising, and `iad` would have stayed writable.
//!
//! # A group of one site
//!
//! The only site names itself as its peer, and always has its own promise, so it stays writable without the API server. Nobody asks
//! a former holder for its consent. A site that is added later therefore cannot wait such a lease out: it needs one of the proofs of
//! step 3, until a renewal shows that the holder knows of it.

pub mod change;
pub mod holder;
pub mod leadership;
pub mod sidecar;

mod promises;
mod waiter;

pub use change::MAKE_WRITABLE_WINDOW;
pub use holder::{Action, FenceCause, GuardTimeout, Holder, HolderSettings, Input, PeerAnswer, ServerState};
pub use promises::{PromiseRecord, Promises};
pub use waiter::{AckersStopped, Proof, Verdict, Waiter};
