//! The addresses at which controllers and replicas reach a MySQL server.

use std::fmt;
use std::sync::Arc;

use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName};

use crate::credentials::GroupAccess;

/// The address of a site's server. A server is identified by its UUID, never by its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    /// The site, for messages.
    pub site: SiteName,
    /// A host name or an IP address.
    pub host: String,
    /// The administrative port if there is one, otherwise the client port.
    pub port: u16,
    /// The group that the server must belong to. As part of the address, it keeps groups from sharing a pooled session.
    /// `None` for an administrator's session.
    pub group: Option<Arc<GroupAccess>>,
}

/// The server to replicate from. The adapter supplies the credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationSource {
    /// A host name or an IP address.
    pub host: String,
    /// The client port.
    pub port: u16,
}

impl ServerAddress {
    /// How replicas reach the site: through its client port.
    pub fn client(group: &Group, site: &SiteSpec) -> Self {
        Self {
            site: site.name.clone(),
            host: site.host.clone(),
            port: site.port,
            group: Some(Arc::new(group.into())),
        }
    }

    /// How the controllers reach the site: through its administrative port when it has one.
    pub fn administrative(group: &Group, site: &SiteSpec) -> Self {
        Self {
            port: site.admin_port.unwrap_or(site.port),
            ..Self::client(group, site)
        }
    }

    /// The administrative address of another site of the same group.
    #[must_use]
    pub fn of_peer(&self, site: &SiteSpec) -> Self {
        Self {
            site: site.name.clone(),
            host: site.host.clone(),
            port: site.admin_port.unwrap_or(site.port),
            group: self.group.clone(),
        }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without brackets, the port would look like part of an IPv6 address.
        if self.host.contains(':') && !self.host.starts_with('[') {
            write!(f, "{} ([{}]:{})", self.site, self.host, self.port)
        } else {
            write!(f, "{} ({}:{})", self.site, self.host, self.port)
        }
    }
}
