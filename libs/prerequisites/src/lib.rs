//! Checks a group's MySQL servers against the failover prerequisites, and plans the statements that fix them.
//!
//! ```text
//! facts of every server, spec, accounts ─► needs ─┬─► findings    printed by `doctor`
//!                                                 └─► steps       executed in order by `prepare`
//! ```
//!
//! Findings and steps come from the same checks, so if `prepare` has nothing to do, `doctor` finds nothing that
//! `prepare` could fix. This crate does no I/O and holds no passwords: statements contain placeholders for them.

mod accounts;
mod caches;
mod channel;
mod external_dns;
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
mod taints;
mod variables;
pub mod wire;

pub use caches::BREAK_ON_RESTART;
pub use external_dns::ExternalDns;
pub use facts::{Account, Channel, FactsError, Guard, Row, Server, Table, questions};
pub use finding::{Finding, Severity, worst};
pub use group::{LookupError, Objects, Pods, clocks, expires_soon, judge as judge_group, server_certificates};
pub use needs::needs;
pub use plan::{Act, Need, Stage, Step, steps};
pub use product::{PRODUCT, unsupported_reason};
pub use role::{Login, Role};
pub use sql::Sql;
pub use survey::Survey;
pub use taints::{PodTolerations, Toleration};
