//! The roles and the requested settings of a group's three accounts.

/// The component that uses an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The controllers, which probe the servers and change their roles, but read no application data.
    Controllers,
    /// The replicas, when they connect to their source.
    Replication,
    /// The sidecars, which fence their server and read no application data.
    Sidecar,
}

/// The requested settings of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountSpec {
    /// The account's role.
    pub role: Role,
    /// The user name.
    pub user: String,
    /// The host, as in `'user'@'host'`. If `None`, any host from which the client can connect is accepted.
    pub from: Option<String>,
    /// Whether its password is known.
    pub has_password: bool,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 3] = [Self::Controllers, Self::Replication, Self::Sidecar];

    /// The role's name on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Controllers => "controllers",
            Self::Replication => "replication",
            Self::Sidecar => "sidecar",
        }
    }

    /// The user name that the components use by default.
    pub const fn default_user(self) -> &'static str {
        match self {
            Self::Controllers => "bloodraven",
            Self::Replication => "replication",
            Self::Sidecar => "fence",
        }
    }
}
