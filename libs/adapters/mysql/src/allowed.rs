//! Validates every host from a group's spec before it is used in a connection or a statement: the host must be well
//! formed, and the controllers must be allowed to send credentials to it.

use bloodraven_ports::AllowedHosts;

use crate::connector::Connector;
use crate::host::{Host, InvalidHost};

impl Connector {
    /// Parses a host from the spec and checks it against the allowed hosts. This precedes any name resolution or
    /// traffic, both for the adapter's own connections and for those that a replica makes with the replication account.
    pub(crate) fn parse_allowed_host(&self, text: &str) -> Result<Host, InvalidHost> {
        let host = Host::parse(text)?;
        check_allowed(&self.options.allowed_hosts, text)?;
        Ok(host)
    }
}

fn check_allowed(hosts: &AllowedHosts, text: &str) -> Result<(), InvalidHost> {
    hosts.check(text).map_err(|refused| InvalidHost {
        text: refused.host,
        why: "mysql.allowed-hosts does not allow it; with the chart, add it to mysql.moreAllowedHosts",
    })
}
