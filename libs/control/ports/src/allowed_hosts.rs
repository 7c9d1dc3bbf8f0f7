//! The allowlist of hosts that a group's spec may make a controller connect to.
//!
//! Anyone who can edit a group chooses the hosts in its spec, and the controllers send their own credentials to those
//! hosts. Every adapter therefore checks this list before it resolves a name or sends anything.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

/// The parsed `mysql.allowed-hosts` setting. The default allows every host. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHosts(Arc<[Pattern]>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    /// Every host.
    Any,
    /// Exactly this name.
    Name(String),
    /// Every name with this suffix, which starts with a dot.
    Suffix(String),
    /// Every address of the network.
    Network(IpNet),
}

/// A host is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("mysql.allowed-hosts does not allow the host {host:?}")]
pub struct HostNotAllowed {
    /// The host as written in the spec.
    pub host: String,
}

/// An invalid allowlist entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{entry:?} is not a host name, a pattern like *.db.example.com, an IP address or a network like 10.1.0.0/16")]
pub struct InvalidPattern {
    /// The entry.
    pub entry: String,
}

impl AllowedHosts {
    /// Parses a list of host names, patterns like `*.db.example.com`, addresses and networks like `10.1.0.0/16`. An
    /// empty list allows every host.
    ///
    /// # Errors
    /// When an entry is none of these. The error names the first one.
    pub fn parse(entries: &[String]) -> Result<Self, InvalidPattern> {
        let patterns: Result<Vec<_>, _> = entries.iter().map(|entry| Pattern::parse(entry)).collect();
        Ok(Self(patterns?.into()))
    }

    /// Checks that a host from a spec is allowed. Names are matched only against names, and addresses against
    /// addresses. A name is never allowed because of the address that it resolves to, which its owner can change.
    ///
    /// # Errors
    /// When no entry allows the host.
    pub fn check(&self, host: &str) -> Result<(), HostNotAllowed> {
        let asked = Host::parse_normalized(host);
        if self.0.is_empty() || self.0.iter().any(|pattern| pattern.allows(&asked)) {
            return Ok(());
        }
        Err(HostNotAllowed { host: host.to_owned() })
    }
}

/// A normalised host, so that equivalent spellings compare equal.
enum Host {
    Address(IpAddr),
    Name(String),
}

impl Host {
    fn parse_normalized(text: &str) -> Self {
        let text = text.trim();
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let bare = bare.unwrap_or(text);
        let without_zone = bare.split_once('%').map_or(bare, |(address, _)| address);
        match without_zone.parse::<IpAddr>() {
            // An IPv4 address may be written as an IPv6 one.
            Ok(address) => Self::Address(address.to_canonical()),
            Err(_) => Self::Name(bare.strip_suffix('.').unwrap_or(bare).to_ascii_lowercase()),
        }
    }
}

impl Pattern {
    fn parse(entry: &str) -> Result<Self, InvalidPattern> {
        let invalid = || InvalidPattern {
            entry: entry.to_owned(),
        };
        let text = entry.trim();
        if text == "*" {
            return Ok(Self::Any);
        }
        if text.contains('/') {
            return text.parse().map(Self::Network).map_err(|_| invalid());
        }
        let (name, is_below) = match text.strip_prefix("*.") {
            Some(rest) => (rest, true),
            None => (text, false),
        };
        match Host::parse_normalized(name) {
            Host::Address(address) if !is_below => Ok(Self::Network(address.into())),
            Host::Name(name) if is_host_name(&name) && is_below => Ok(Self::Suffix(format!(".{name}"))),
            Host::Name(name) if is_host_name(&name) => Ok(Self::Name(name)),
            Host::Address(_) | Host::Name(_) => Err(invalid()),
        }
    }

    fn allows(&self, host: &Host) -> bool {
        match (self, host) {
            (Self::Any, _) => true,
            (Self::Name(allowed), Host::Name(name)) => allowed == name,
            (Self::Suffix(end), Host::Name(name)) => name.len() > end.len() && name.ends_with(end),
            (Self::Network(network), Host::Address(address)) => network.contains(address),
            (Self::Name(_) | Self::Suffix(_), Host::Address(_)) | (Self::Network(_), Host::Name(_)) => false,
        }
    }
}

/// Whether the text is a host name, and not a number that a resolver would interpret as an address.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let last_is_number = text
        .rsplit('.')
        .next()
        .is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.split('.').all(is_label) && !last_is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(entries: &[&str]) -> Result<AllowedHosts, InvalidPattern> {
        AllowedHosts::parse(&entries.iter().map(|&entry| entry.to_owned()).collect::<Vec<_>>())
    }

    /// Listed names, subdomains, addresses and networks are allowed in every spelling, and nothing else is.
    #[test]
    fn hosts_are_allowed_by_name_and_by_network() {
        let hosts = allowed(&[
            "db-1.example.com",
            "*.orders.svc",
            "10.1.0.0/16",
            "192.0.2.7",
            "fd00::/8",
        ])
        .unwrap();
        for host in [
            "db-1.example.com",
            "DB-1.Example.com.",
            "mysql-iad.orders.svc",
            "mysql-0.mysql-iad.orders.svc",
            "10.1.2.3",
            "::ffff:10.1.2.3",
            "192.0.2.7",
            "[fd00::12]",
            "fd00::12%eth0",
        ] {
            assert_eq!(hosts.check(host), Ok(()), "{host}");
        }
        for host in [
            "",
            "db-1.example.com.evil.example",
            "xdb-1.example.com",
            "orders.svc",
            ".orders.svc",
            "evilorders.svc",
            "10.2.0.1",
            "192.0.2.8",
            "fe80::1",
            "10.1.2.3.evil.example",
            "167837955",
        ] {
            let refused = hosts.check(host).unwrap_err();
            assert_eq!(refused.host, host);
            assert!(refused.to_string().contains("mysql.allowed-hosts"), "{refused}");
        }
    }

    /// An empty list and a single `*` both allow every host.
    #[test]
    fn nothing_is_refused_without_a_list() {
        for hosts in [AllowedHosts::default(), allowed(&[]).unwrap(), allowed(&["*"]).unwrap()] {
            assert_eq!(hosts.check("anywhere.example"), Ok(()));
            assert_eq!(hosts.check("203.0.113.1"), Ok(()));
        }
    }

    /// An ambiguous entry is rejected and named, so that it cannot allow more than intended.
    #[test]
    fn ambiguous_patterns_are_refused() {
        for entry in [
            "",
            "10.1.*",
            "mysql-*.svc",
            "*.10.1",
            "*.10.1.2.3",
            "10.1.0.0/33",
            "db:3306",
            "nats://db",
            "a..b",
            "10.1",
        ] {
            assert_eq!(allowed(&["db", entry]).unwrap_err().entry, entry);
        }
    }
}
