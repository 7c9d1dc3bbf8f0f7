//! Why a server refuses a login, in words that say what to do.

use mysql_async::{DriverError, Error, ServerError};

use crate::options::ClientTls;

/// `CR_AUTH_PLUGIN_CANNOT_LOAD`: so MySQL's own client says it.
const UNKNOWN_PLUGIN: u16 = 2059;

/// What a failed login comes to. A server that asks for a way to authenticate that this client does not have has answered: it names any of its
/// plugins when there is no such account.
pub(crate) fn outcome(error: Error) -> Error {
    let Error::Driver(DriverError::UnknownAuthPlugin { name }) = error else {
        return error;
    };
    Error::Server(ServerError {
        code: UNKNOWN_PLUGIN,
        message: format!("Authentication plugin '{name}' cannot be loaded"),
        state: "HY000".to_owned(),
    })
}

/// Who was refused, and what it had to show. The server gives one error for a wrong password and for a missing certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    user: String,
    /// What became of the client certificate, as the end of a sentence.
    certificate: String,
    /// What tells a wrong password from a missing certificate.
    way: String,
}

/// What tells them apart for the reader of a status or a log.
const DOCTOR: &str = "kubectl bloodraven doctor GROUP --user ADMINISTRATOR";

impl Attempt {
    /// A login over TCP. `section` has the encryption in the program's configuration; without one no certificate can be configured, and it is
    /// kubectl's plugin that logs in: who may not has no `doctor` either.
    pub(crate) fn new(user: &str, tls: &ClientTls, section: Option<&str>) -> Self {
        let certificate = match (&tls.certificate, section) {
            (Some((file, _)), _) => format!("and {} is none that it takes", file.display()),
            (None, Some(section)) => {
                format!("and none is configured: set {section}.cert-file and {section}.key-file")
            }
            (None, None) => "and this program shows none".to_owned(),
        };
        let way = match section {
            Some(_) => DOCTOR.to_owned(),
            None => format!("SELECT host, ssl_type FROM mysql.user WHERE user = '{user}'"),
        };
        let user = user.to_owned();
        Self { user, certificate, way }
    }

    /// A login over a Unix socket, which has no encryption and so no certificate.
    pub(crate) fn by_socket(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            certificate: "which no client can over a socket: ALTER USER … REQUIRE NONE".to_owned(),
            way: DOCTOR.to_owned(),
        }
    }
}

/// The server's message, with what it leaves open.
pub(crate) fn told(refusal: &ServerError, attempt: &Attempt) -> String {
    let advice = match refusal.code {
        1045 => {
            let Attempt { user, certificate, way } = attempt;
            return format!(
                "{} (the password is wrong, or no account {user} may come from here, or it has to show a client certificate, REQUIRE X509, \
                 {certificate}; {way} tells which)",
                refusal.message
            );
        }
        1130 => "no account may come from here",
        1524 | UNKNOWN_PLUGIN => {
            return format!(
                "{} (no account {} may come from here, which the server does not say plainly, or it authenticates in another way: set that to \
                 caching_sha2_password)",
                refusal.message, attempt.user
            );
        }
        1820 | 1862 => {
            "its password has expired: ALTER USER … IDENTIFIED BY … PASSWORD EXPIRE NEVER sets one that stays"
        }
        3118 => "ALTER USER … ACCOUNT UNLOCK",
        3159 => "the server takes encrypted connections only",
        _ => return refusal.message.clone(),
    };
    format!("{} ({advice})", refusal.message)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_types::tls::TlsMode;

    use super::*;

    fn refused(code: u16, attempt: &Attempt) -> String {
        let refusal = ServerError {
            code,
            message: "no".to_owned(),
            state: "28000".to_owned(),
        };
        told(&refusal, attempt)
    }

    /// A wrong password or missing certificate, an expired password, a locked account and an unknown plugin are told in words of their own.
    #[test]
    fn refusals_are_told_apart() {
        let attempt = Attempt::new("fence", &ClientTls::default(), Some("sidecar.tls"));
        let told: BTreeSet<String> = [1045, 1130, 1862, 3118, UNKNOWN_PLUGIN]
            .map(|code| refused(code, &attempt))
            .into();
        assert_eq!(told.len(), 5, "{told:#?}");
        assert_eq!(refused(1820, &attempt), refused(1862, &attempt));
    }

    /// Where the server does not say whether it misses the password or a certificate, both are named with the command that tells, and whether a
    /// certificate was shown. To the plugin, which is that command, the query is named.
    #[test]
    fn a_certificate_that_is_missing_or_not_taken() {
        let mut tls = ClientTls::new(TlsMode::Required, None);
        let without = refused(1045, &Attempt::new("fence", &tls, Some("sidecar.tls")));
        for words in [
            "password is wrong",
            "REQUIRE X509",
            "set sidecar.tls.cert-file",
            "kubectl bloodraven doctor GROUP",
        ] {
            assert!(without.contains(words), "{words}: {without}");
        }
        let by_plugin = refused(1045, &Attempt::new("root", &tls, None));
        assert!(
            by_plugin.contains("WHERE user = 'root'") && !by_plugin.contains("doctor"),
            "{by_plugin}"
        );
        tls.certificate = Some(("/etc/tls.crt".into(), "/etc/tls.key".into()));
        let with = refused(1045, &Attempt::new("fence", &tls, Some("sidecar.tls")));
        assert!(
            with.contains("/etc/tls.crt is none that it takes") && !with.contains("cert-file"),
            "{with}"
        );
        let by_socket = refused(1045, &Attempt::by_socket("fence"));
        assert!(by_socket.contains("over a socket"), "{by_socket}");
    }
}
