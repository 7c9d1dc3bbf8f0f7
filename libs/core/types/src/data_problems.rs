//! The copy of the problems with the sites' data that outlives the group's object.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fitness::SiteProblem;
use crate::{ServerUuid, SiteName};

/// The sites that have such problems.
pub type DataProblems = BTreeMap<SiteName, ServerProblems>;

/// The problems of one server's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProblems {
    /// Another server at the same site does not have them.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// As in `status.sites[].problems`.
    pub problems: Vec<SiteProblem>,
}

impl ServerProblems {
    /// The problems of this server.
    pub const fn new(server_uuid: ServerUuid, problems: Vec<SiteProblem>) -> Self {
        Self { server_uuid, problems }
    }
}
