//! Domain types: IDs, times, durations, enums, the run record, the group, facts and commands.
//!
//! ```text
//! enums ─► record ─► group        fact, command: messages between the controllers
//! ```
//!
//! Everything here is plain data. This crate does no IO and has no clock.

pub mod annotation;
pub mod applier_error;
pub mod backup;
pub mod binary_logs;
pub mod bounds;
pub mod cache;
pub mod cache_snapshot;
pub mod command;
pub mod command_line;
pub mod components;
pub mod data_problems;
pub mod emergency;
pub mod encryption;
pub mod enums;
pub mod expiring;
pub mod fact;
pub mod fitness;
pub mod group;
mod gtid_mode;
pub mod history;
pub mod hold;
pub mod ids;
pub mod inspection;
pub mod leader;
pub mod lease;
pub mod lineage;
pub mod marker;
pub mod names;
pub mod observation;
pub mod pods;
pub mod preflight;
pub mod problem_code;
pub mod progress;
pub mod quantity;
pub mod reassert;
pub mod reclone;
pub mod record;
pub mod rejoin;
pub mod relay_log;
pub mod released_text;
pub mod requirements;
pub mod restore;
pub mod run;
pub mod runbook;
pub mod schedule;
pub mod scheduled_failover;
pub mod session;
pub mod source;
pub mod sql;
pub mod taints;
pub mod text;
pub mod time;
pub mod time_input;
pub mod tls;

pub use command::Command;
pub use emergency::EmergencyFailover;
pub use enums::{EventReason, Outcome, Phase, Reason, SiteRole, SiteState, StepState, WaitReason, Warning};
pub use fact::Fact;
pub use group::{Group, GroupSpec, GroupStatus, SiteSpec};
pub use ids::{Epoch, GroupKey, ObjectUid, ResourceVersion, Revision, RunId, ServerUuid, SiteName};
pub use leader::{LeaderContent, LeaderLease, ReplicaIdentity};
pub use lease::{HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, WriteLease};
pub use marker::{EndedRun, TerminalMarker};
pub use problem_code::ProblemCode;
pub use reassert::Reassert;
pub use reclone::{Reclone, RecloneRequest};
pub use record::PlannedFailover;
pub use run::RunRef;
pub use time::{ConfigDuration, Timestamp};
