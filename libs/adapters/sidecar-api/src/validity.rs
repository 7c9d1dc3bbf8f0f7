//! Reads the expiry time of an X.509 certificate. The TLS library checks the validity period but does not expose it.

use bloodraven_types::Timestamp;

/// Returns the certificate's `notAfter` time, or `None` if it cannot be parsed.
pub(crate) fn expiry(certificate: &[u8]) -> Option<Timestamp> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(Timestamp::from_unix_seconds(
        certificate.validity().not_after.timestamp(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that are not a certificate have no expiry time, whatever their length fields claim.
    #[test]
    fn what_is_no_certificate_has_no_end() {
        for bytes in [
            &b""[..],
            b"\x30",
            b"\x30\x80",
            b"\x30\x84\xff\xff\xff\xff",
            b"\x30\x04\x30\x02\x02\x00",
        ] {
            assert_eq!(expiry(bytes), None);
        }
    }
}
