//! What a group's MySQL servers need for a failover: found by facts that were read of them, with the statements that bring it about.
//!
//! ```text
//! facts of every server, spec, accounts ─► needs ─┬─► findings    what `doctor` shows
//!                                                 └─► steps       what `prepare` does, in their order
//! ```
//!
//! Findings and steps come out of one judgement, so that a server on which `prepare` has nothing to do is one on which `doctor` finds
//! nothing that it could mend. Nothing here reaches a server or knows a password: a statement has a place for it.

mod accounts;
mod caches;
mod channel;
mod facts;
mod finding;
mod group;
mod gtid;
mod guard;
mod identity;
mod needs;
mod plan;
mod product;
mod role;
mod sql;
mod survey;
mod variables;
pub mod wire;

pub use caches::BREAK_ON_RESTART;
pub use facts::{Account, Channel, Guard, Row, Server, Table, questions};
pub use finding::{Finding, Severity, worst};
pub use group::{Objects, Pods, clocks, ends_soon, judge as judge_group, server_certificates};
pub use needs::needs;
pub use plan::{Act, Need, Stage, Step, steps};
pub use product::{PRODUCT, unfit};
pub use role::{Login, Role};
pub use sql::{Sql, quoted};
pub use survey::Survey;
