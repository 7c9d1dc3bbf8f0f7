//! The `MysqlFailoverGroup` custom resource: its types, CRD and spec validation, and the Leases that represent its
//! deployment holds.
//!
//! ```text
//! JSON of the object ─► MysqlFailoverGroup ─► bloodraven_types::Group ─► validate: every problem at once
//! MysqlFailoverGroup ─► definition: structural schema, bounds, CEL rules ─► k8s/crds/*.yaml
//! ```
//!
//! API servers before 1.25 drop CEL rules, and all API servers keep objects that were stored before a rule existed.
//! Controllers therefore validate a spec again before acting on it ([`validate`]).

mod definition;
mod hold;
mod read;
mod resource;
mod rules;
mod status;
mod time;
mod validate;

pub use definition::{CRD_FILE, DefinitionError, crd_yaml, definition, without_rules};
pub use hold::{GROUP_LABEL, HOLD_KIND, HOLD_KIND_LABEL, HoldError, HoldRequest, read_hold};
pub use read::{ReadError, StoredGroup, read, status_value};
pub use resource::{MysqlFailoverGroup, MysqlFailoverGroupSpec};
pub use status::StatusBlock;
pub use time::{from_api_time, to_micro_time};
pub use validate::{Problem, validate, validate_group};

/// The API group of `MysqlFailoverGroup`.
pub const API_GROUP: &str = "shipstream.io";
/// The version of `MysqlFailoverGroup`.
pub const API_VERSION: &str = "v1alpha1";
/// The kind.
pub const KIND: &str = "MysqlFailoverGroup";
/// The plural name in URLs and RBAC rules.
pub const PLURAL: &str = "mysqlfailovergroups";
