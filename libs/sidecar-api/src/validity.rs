//! Reads the expiry time of an X.509 certificate. The TLS library checks the validity period but does not expose it.

use bloodraven_types::Timestamp;

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// Returns the certificate's `notAfter` time, or `None` if it cannot be parsed.
pub(crate) fn expiry(certificate: &[u8]) -> Option<Timestamp> {
    // Certificate ::= SEQUENCE { tbsCertificate SEQUENCE { [0] version OPTIONAL, serialNumber, signature, issuer, validity, … } … }
    let (_, certificate, _) = split_element(certificate)?;
    let (SEQUENCE, mut fields, _) = split_element(certificate)? else {
        return None;
    };
    if fields.first() == Some(&VERSION) {
        fields = split_element(fields)?.2;
    }
    for _before in ["serialNumber", "signature", "issuer"] {
        fields = split_element(fields)?.2;
    }
    let (SEQUENCE, validity, _) = split_element(fields)? else {
        return None;
    };
    let (_, _, not_after) = split_element(validity)?;
    let (kind, text, _) = split_element(not_after)?;
    parse_time(kind, std::str::from_utf8(text).ok()?)
}

/// Splits off the first DER element. Returns its tag, its content and the remaining bytes.
fn split_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = bytes.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let length = digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit));
            (length, rest)
        }
        _ => return None,
    };
    let (content, after) = rest.split_at_checked(length)?;
    Some((*tag, content, after))
}

/// Parses an X.509 time: `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn parse_time(kind: u8, text: &str) -> Option<Timestamp> {
    let digits = text.strip_suffix('Z')?;
    let (century, digits) = match kind {
        // A two-digit year is in the range 1950 to 2049.
        UTC_TIME if digits.get(..2)? < "50" => ("20", digits),
        UTC_TIME => ("19", digits),
        GENERALIZED_TIME => digits.split_at_checked(2)?,
        _ => return None,
    };
    let part = |from: usize| digits.get(from..from + 2);
    if digits.len() != 12 {
        return None;
    }
    let [year, month, day, hour, minute, second] = [part(0)?, part(2)?, part(4)?, part(6)?, part(8)?, part(10)?];
    format!("{century}{year}-{month}-{day}T{hour}:{minute}:{second}Z")
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both time formats are parsed, and malformed times are rejected.
    #[test]
    fn dates_are_read() {
        let read = |kind, text| parse_time(kind, text).map(|time| time.to_string());
        assert_eq!(read(UTC_TIME, "261221203000Z").as_deref(), Some("2026-12-21T20:30:00Z"));
        assert_eq!(read(UTC_TIME, "500101000000Z").as_deref(), Some("1950-01-01T00:00:00Z"));
        assert_eq!(
            read(GENERALIZED_TIME, "20510101000000Z").as_deref(),
            Some("2051-01-01T00:00:00Z")
        );
        for (kind, text) in [
            (UTC_TIME, "2612212030Z"),
            (UTC_TIME, "261221203000"),
            (4, "261221203000Z"),
            (UTC_TIME, "é"),
        ] {
            assert_eq!(read(kind, text), None, "{text}");
        }
    }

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
