//! Explains why a server rejected a login, and how to fix it.

use mysql_async::{DriverError, Error, ServerError};

use crate::options::ClientTls;

/// `CR_AUTH_PLUGIN_CANNOT_LOAD`, the error that MySQL's own client reports.
const UNKNOWN_PLUGIN: u16 = 2059;

/// Converts an unknown authentication plugin into a server error, because the server did respond. For an account that
/// does not exist, the server may request any of its plugins.
pub(crate) fn normalize_error(error: Error) -> Error {
    let Error::Driver(DriverError::UnknownAuthPlugin { name }) = error else {
        return error;
    };
    Error::Server(ServerError {
        code: UNKNOWN_PLUGIN,
        message: format!("Authentication plugin '{name}' cannot be loaded"),
        state: "HY000".to_owned(),
    })
}

/// Context for explaining a rejected login. The server returns the same error for a wrong password and for a missing
/// client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoginAttempt {
    user: String,
    /// The state of the client certificate, worded as the end of a sentence.
    certificate: String,
    /// The command or query that distinguishes a wrong password from a missing certificate.
    diagnostic: String,
}

/// The diagnostic command suggested in statuses and logs.
const DOCTOR_COMMAND: &str = "kubectl bloodraven doctor GROUP --user ADMINISTRATOR";

impl LoginAttempt {
    /// Describes a login over TCP. `section` is the TLS section of the component's configuration. `None` means that the
    /// kubectl plugin is logging in: it has no certificate setting, and a user who cannot log in cannot run `doctor`
    /// either.
    pub(crate) fn new(user: &str, tls: &ClientTls, section: Option<&str>) -> Self {
        let certificate = match (&tls.certificate, section) {
            (Some((file, _)), _) => format!("and the server does not accept {}", file.display()),
            (None, Some(section)) => {
                format!("and none is configured: set {section}.cert-file and {section}.key-file")
            }
            (None, None) => "and this client does not present one".to_owned(),
        };
        let diagnostic = match section {
            Some(_) => DOCTOR_COMMAND.to_owned(),
            None => format!("SELECT host, ssl_type FROM mysql.user WHERE user = '{user}'"),
        };
        let user = user.to_owned();
        Self {
            user,
            certificate,
            diagnostic,
        }
    }

    /// Describes a login over a Unix socket, which does not use TLS and so has no client certificate.
    pub(crate) fn by_socket(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            certificate: "which cannot be presented over a socket: run ALTER USER … REQUIRE NONE".to_owned(),
            diagnostic: DOCTOR_COMMAND.to_owned(),
        }
    }
}

/// Returns the server's error message, followed by the possible causes and the fix.
pub(crate) fn explain(refusal: &ServerError, attempt: &LoginAttempt) -> String {
    let advice = match refusal.code {
        1045 => {
            let LoginAttempt {
                user,
                certificate,
                diagnostic,
            } = attempt;
            return format!(
                "{} (the password is wrong, or no account {user} may connect from this host, or it requires a client certificate (REQUIRE X509), \
                 {certificate}; to find out which, run {diagnostic})",
                refusal.message
            );
        }
        1130 => "no account may connect from this host",
        1184 => {
            "MySQL skips init_connect for an account with CONNECTION_ADMIN: grant it, or run kubectl bloodraven prepare; \
             while no site is writable, run SET GLOBAL init_connect = '' on this server"
        }
        1524 | UNKNOWN_PLUGIN => {
            return format!(
                "{} (either no account {} may connect from this host, or it uses an unsupported authentication plugin: change the plugin to \
                 caching_sha2_password)",
                refusal.message, attempt.user
            );
        }
        1820 | 1862 => {
            "the password has expired: set a new one with ALTER USER … IDENTIFIED BY … PASSWORD EXPIRE NEVER"
        }
        3118 => "run ALTER USER … ACCOUNT UNLOCK",
        3159 => "the server accepts only encrypted connections",
        _ => return refusal.message.clone(),
    };
    format!("{} ({advice})", refusal.message)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_types::tls::TlsMode;

    use super::*;

    fn explain_refusal(code: u16, attempt: &LoginAttempt) -> String {
        let refusal = ServerError {
            code,
            message: "no".to_owned(),
            state: "28000".to_owned(),
        };
        explain(&refusal, attempt)
    }

    /// A wrong password or missing certificate, an expired password, a locked account and an unknown plugin each get a
    /// distinct message.
    #[test]
    fn refusals_are_distinguished() {
        let attempt = LoginAttempt::new("fence", &ClientTls::default(), Some("sidecar.tls"));
        let messages: BTreeSet<String> = [1045, 1130, 1862, 3118, UNKNOWN_PLUGIN]
            .map(|code| explain_refusal(code, &attempt))
            .into();
        assert_eq!(messages.len(), 5, "{messages:#?}");
        assert_eq!(explain_refusal(1820, &attempt), explain_refusal(1862, &attempt));
    }

    /// Error 1045 names both possible causes, whether a certificate was presented, and the command that finds the
    /// cause. That command is part of the kubectl plugin, so the plugin itself suggests a query instead.
    #[test]
    fn a_certificate_that_is_missing_or_not_taken() {
        let mut tls = ClientTls::new(TlsMode::Required, None);
        let without = explain_refusal(1045, &LoginAttempt::new("fence", &tls, Some("sidecar.tls")));
        for words in [
            "password is wrong",
            "REQUIRE X509",
            "set sidecar.tls.cert-file",
            "kubectl bloodraven doctor GROUP",
        ] {
            assert!(without.contains(words), "{words}: {without}");
        }
        let by_plugin = explain_refusal(1045, &LoginAttempt::new("root", &tls, None));
        assert!(
            by_plugin.contains("WHERE user = 'root'") && !by_plugin.contains("doctor"),
            "{by_plugin}"
        );
        tls.certificate = Some(("/etc/tls.crt".into(), "/etc/tls.key".into()));
        let with = explain_refusal(1045, &LoginAttempt::new("fence", &tls, Some("sidecar.tls")));
        assert!(
            with.contains("does not accept /etc/tls.crt") && !with.contains("cert-file"),
            "{with}"
        );
        let by_socket = explain_refusal(1045, &LoginAttempt::by_socket("fence"));
        assert!(by_socket.contains("over a socket"), "{by_socket}");
    }
}
