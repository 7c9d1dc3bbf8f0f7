//! Formats errors from the MySQL client library.

use mysql_async::{Error, IoError};

/// Returns the error's message. The library prefixes an OS error with "Input/output error: " twice, which suggests a
/// disk failure, so the prefix is omitted.
pub(crate) fn error_text(error: &Error) -> String {
    if let Error::Io(IoError::Io(cause)) = error {
        cause.to_string()
    } else {
        error.to_string()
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
