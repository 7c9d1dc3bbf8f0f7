//! Parses a source's address.

use anyhow::Context as _;

/// Splits `HOST[:PORT]`, in which an IPv6 address has brackets.
pub(crate) fn parse_address(text: &str) -> anyhow::Result<(String, u16)> {
    let (host, port) = match text
        .rsplit_once(':')
        .filter(|(host, _)| !host.contains(':') || host.ends_with(']'))
    {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)),
        None => (text, Some(3306)),
    };
    let host = bloodraven_mysql::Host::parse(host)?;
    Ok((
        host.as_str().to_owned(),
        port.with_context(|| format!("{text:?} has an invalid port"))?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address may omit its port, and an IPv6 address needs brackets only with one.
    #[test]
    fn addresses_are_parsed() {
        for (text, host, port) in [
            ("db", "db", 3306),
            ("db:33", "db", 33),
            ("[::1]:33", "::1", 33),
            ("fd00::1", "fd00::1", 3306),
        ] {
            assert_eq!(parse_address(text).unwrap(), (host.to_owned(), port));
        }
        for text in ["db:", "db:0", "db:x", ":3306", "a b"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
