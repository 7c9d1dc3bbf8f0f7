//! Formats errors from the MySQL client library.

use std::io::ErrorKind;

use bloodraven_types::text::escape_controls;
use mysql_async::{DriverError, Error, IoError};

/// What is wrong with a server's certificate, by a word in the TLS library's error, which exposes only its text.
const CERTIFICATE_PROBLEMS: [(&str, &str); 5] = [
    (
        "UnsupportedCertVersion",
        "the server's certificate is X.509 version 1, which no TLS mode accepts; reissue it as version 3 with a \
         subjectAltName (openssl x509 -extfile), then run ALTER INSTANCE RELOAD TLS",
    ),
    (
        "UnknownIssuer",
        "the configured CA did not sign the server's certificate",
    ),
    (
        "BadSignature",
        "the configured CA did not sign the server's certificate, or an RSA key has fewer than 2048 bits",
    ),
    (
        "CaUsedAsEndEntity",
        "the server presents a CA certificate; issue a certificate for the server with that CA",
    ),
    (
        "not valid for name",
        "add the site's host to the certificate's subjectAltName, or use the mode verify-ca",
    ),
];

/// Returns the error's message. The library prefixes an OS error with "Input/output error: " twice, which suggests a
/// disk failure, so the prefix is omitted.
pub(crate) fn error_text(error: &Error) -> String {
    if matches!(error, Error::Driver(DriverError::NoClientSslFlagFromServer)) {
        return "the server does not offer TLS; give it a certificate, or set the TLS mode to disabled".to_owned();
    }
    let Error::Io(IoError::Io(cause)) = error else {
        return escape_controls(&error.to_string());
    };
    let text = escape_controls(&cause.to_string());
    match CERTIFICATE_PROBLEMS.iter().find(|(word, _)| text.contains(word)) {
        Some((_, problem)) => format!("{text} ({problem})"),
        None => text,
    }
}

pub(crate) fn is_tls_error(error: &Error) -> bool {
    match error {
        Error::Io(IoError::Tls(_)) => true,
        Error::Io(IoError::Io(cause)) => cause.kind() == ErrorKind::InvalidData,
        Error::Server(_) | Error::Driver(_) | Error::Other(_) | Error::Url(_) => false,
    }
}

/// Whether the server accepted the connection and then closed it without an error.
pub(crate) fn is_hang_up(error: &Error) -> bool {
    match error {
        Error::Io(IoError::Io(cause)) => matches!(
            cause.kind(),
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof
        ),
        Error::Driver(cause) => matches!(cause, DriverError::ConnectionClosed),
        Error::Io(IoError::Tls(_)) | Error::Server(_) | Error::Other(_) | Error::Url(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    /// A refused connection is reported with only the OS error message.
    #[test]
    fn the_cause_stands_alone() {
        let refused = Error::from(ErrorKind::ConnectionRefused);
        assert_eq!(super::error_text(&refused.into()), "connection refused");
    }
}
