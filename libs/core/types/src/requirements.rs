//! The minimum supported server versions. They are defined only here.

use std::fmt;

/// MySQL or Percona Server. This is the first version with `SHOW REPLICA STATUS`, `CHANGE REPLICATION SOURCE TO`,
/// `log_replica_updates` and the current names of the semi-sync plugins.
pub const MYSQL: Version = Version(8, 0, 26);
/// NATS.
pub const NATS: Version = Version(2, 10, 0);
/// Kubernetes. Older API servers work, but ignore the CRD's validation rules.
pub const KUBERNETES: Version = Version(1, 25, 0);

/// A server's version: major, minor, patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

impl Version {
    /// Parses the leading numbers of a version string, such as `8.0.36-28`, `v1.31.2+k3s1` or `1.24+`. Missing
    /// components are 0.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.trim();
        let text = text.strip_prefix('v').unwrap_or(text);
        let end = text
            .find(|character: char| !character.is_ascii_digit() && character != '.')
            .unwrap_or(text.len());
        let mut numbers = text.get(..end)?.split('.').map(str::parse);
        let mut next = || numbers.next().and_then(Result::ok);
        Some(Self(next()?, next().unwrap_or(0), next().unwrap_or(0)))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Versions are parsed from the strings that servers report, and compare numerically.
    #[test]
    fn versions_are_read_as_servers_write_them() {
        for (text, version) in [
            ("8.0.26", Version(8, 0, 26)),
            ("8.0.36-28", Version(8, 0, 36)),
            ("9.7.4-2+b1", Version(9, 7, 4)),
            ("8.4.2-debug", Version(8, 4, 2)),
            ("v1.31.2+k3s1", Version(1, 31, 2)),
            ("1.24+", Version(1, 24, 0)),
            ("2.10.0-beta.3", Version(2, 10, 0)),
        ] {
            assert_eq!(Version::read(text), Some(version), "{text}");
        }
        assert_eq!(Version::read(""), None);
        assert_eq!(Version::read("MySQL"), None);
        assert!(Version(8, 0, 100) > MYSQL && Version(8, 0, 9) < MYSQL && Version(10, 0, 0) > MYSQL);
    }
}
