//! Parses host names and IP addresses, and normalizes them for the resolver, the server and certificate checks (report
//! B72).

use std::fmt;
use std::net::Ipv6Addr;

/// Maximum length of `SOURCE_HOST`, in bytes.
const MAX_LENGTH: usize = 255;

/// A host name or an IP address, without a port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host(String);

/// A host is malformed or not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the host {text:?} cannot be used: {why}")]
pub struct InvalidHost {
    /// The rejected input.
    pub text: String,
    /// The reason for the rejection.
    pub why: &'static str,
}

impl Host {
    /// Parses a host name with an optional trailing dot, an IPv4 address, or an IPv6 address with optional brackets.
    ///
    /// # Errors
    ///
    /// Fails if `text` is empty or too long, or contains a port or URL syntax.
    pub fn parse(text: &str) -> Result<Self, InvalidHost> {
        let invalid = |why| InvalidHost {
            text: text.to_owned(),
            why,
        };
        let bare = match text.strip_prefix('[') {
            Some(rest) => {
                let inner = rest
                    .strip_suffix(']')
                    .ok_or_else(|| invalid("it must end with a closing bracket"))?;
                if !is_ipv6(inner) {
                    return Err(invalid("only an IPv6 address may be enclosed in brackets"));
                }
                inner
            }
            None => text,
        };
        if bare.is_empty() || bare == "." {
            return Err(invalid("it is empty"));
        }
        if bare.len() > MAX_LENGTH {
            return Err(invalid("it is longer than 255 bytes"));
        }
        if bare.contains(':') && !is_ipv6(bare) {
            return Err(invalid(
                "it contains a colon but is not an IPv6 address; set the port separately",
            ));
        }
        if !is_ipv6(bare)
            && !bare
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            return Err(invalid(
                "a host name may contain only ASCII letters, digits, hyphens, underscores and dots",
            ));
        }
        Ok(Self(bare.to_owned()))
    }

    /// Returns the form for the resolver and `SOURCE_HOST`: without brackets, but with any trailing dot, which disables
    /// search domains.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the form to match against a certificate: lowercase, without a trailing dot.
    pub fn certificate_name(&self) -> String {
        self.0.strip_suffix('.').unwrap_or(&self.0).to_ascii_lowercase()
    }
}

/// Formats the host so that a port can follow: an IPv6 address is enclosed in brackets.
impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') {
            write!(f, "[{}]", self.0)
        } else {
            f.write_str(&self.0)
        }
    }
}

/// Whether `text` is an IPv6 address, optionally with a zone such as `%eth0`.
fn is_ipv6(text: &str) -> bool {
    let (address, is_zone_valid) = match text.split_once('%') {
        Some((address, zone)) => {
            let is_valid = !zone.is_empty()
                && zone
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
            (address, is_valid)
        }
        None => (text, true),
    };
    is_zone_valid && address.parse::<Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All common spellings of a host are accepted, including brackets and trailing dots; `report: B72`.
    #[test]
    fn hosts_in_every_spelling() {
        for (text, resolver, shown, certificate) in [
            ("fd00::12", "fd00::12", "[fd00::12]", "fd00::12"),
            ("[fd00::12]", "fd00::12", "[fd00::12]", "fd00::12"),
            ("fe80::1%eth0", "fe80::1%eth0", "[fe80::1%eth0]", "fe80::1%eth0"),
            (
                "::ffff:10.0.0.7",
                "::ffff:10.0.0.7",
                "[::ffff:10.0.0.7]",
                "::ffff:10.0.0.7",
            ),
            ("10.0.0.7", "10.0.0.7", "10.0.0.7", "10.0.0.7"),
            (
                "db.iad.example.",
                "db.iad.example.",
                "db.iad.example.",
                "db.iad.example",
            ),
            ("DB-1.Example", "DB-1.Example", "DB-1.Example", "db-1.example"),
            ("mysql_orders", "mysql_orders", "mysql_orders", "mysql_orders"),
        ] {
            let host = Host::parse(text).unwrap();
            assert_eq!(host.as_str(), resolver);
            assert_eq!(host.to_string(), shown);
            assert_eq!(host.certificate_name(), certificate);
        }
    }

    /// An invalid host is rejected before it reaches a resolver or a statement; `report: B72`.
    #[test]
    fn what_is_no_host_is_refused() {
        let long = "a".repeat(256);
        for text in [
            "",
            ".",
            "[",
            "[]",
            "[db]",
            "[fd00::12",
            "[fd00::12]:3306",
            "db:3306",
            "//db",
            "mysql://db",
            "db/x",
            "d b",
            "db'",
            "db\\",
            "fe80::1%",
            "fe80::1%e'",
            "db\n",
            "dé",
            &long,
        ] {
            let refused = Host::parse(text).unwrap_err();
            assert_eq!(refused.text, text);
        }
    }
}
