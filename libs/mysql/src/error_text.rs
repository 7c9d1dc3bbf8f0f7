//! The client library's errors in words.

use mysql_async::{Error, IoError};

/// The error's text. The library puts "Input/output error: " twice before what the system says, which reads like a broken disk.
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

    /// A refused connection is told in the system's words alone.
    #[test]
    fn the_cause_stands_alone() {
        let refused = Error::from(ErrorKind::ConnectionRefused);
        assert_eq!(super::error_text(&refused.into()), "connection refused");
    }
}
