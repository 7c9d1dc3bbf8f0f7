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
mod applications;
mod backups;
mod caches;
mod channel;
mod durability;
mod encryption;
mod external_dns;
mod facts;
mod finding;
mod group;
mod gtid;
mod guard;
mod hardening;
mod identity;
mod mark;
mod objects;
mod plan;
mod product;
mod remedies;
mod role;
mod server_checks;
mod shutdown;
mod sql;
mod survey;
mod taints;
mod variables;

pub use applications::check_application_accounts;
pub use backups::check_backups_exist;
pub use caches::BREAK_ON_RESTART;
pub use external_dns::ExternalDns;
pub use facts::{Account, FactsError, Guard, Row, Server, Table, fact_queries};
pub use finding::{Finding, Severity, without_repeated_problems, worst_severity};
pub use group::{check_clock_skew, check_group as judge_group, check_server_certificates, expires_soon};
pub use guard::statements as guard_statements;
pub use hardening::{Exposure, check_account_hardening, check_exposure};
pub use objects::{LookupError, Objects, Pods};
pub use plan::{Action, Need, Stage, Step, steps};
pub use product::{PRODUCT_QUERY, unsupported_reason};
pub use role::{AccountSpec, Role};
pub use server_checks::{find_guard_needs, find_needs};
pub use shutdown::check_shutdown_libraries;
pub use sql::Sql;
pub use survey::Survey;
pub use taints::PodTolerations;
