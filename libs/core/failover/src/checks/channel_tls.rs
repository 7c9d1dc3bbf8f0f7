//! Compares the TLS settings of a replica's replication channel with the configured ones (X-TLS-01).

use bloodraven_types::tls::{ChannelTls, TlsMode};

/// Describes the protection that this replica has and the configured settings lack, and how to fix that. Returns `None`
/// if nothing would be lost. Encryption alone is never lost, because every server provides it on request.
pub fn describe_tls_downgrade(now: &ChannelTls, configured: &ChannelTls) -> Option<String> {
    if now.mode.verifies() && now.mode > configured.mode {
        return Some(format!(
            "currently {now}, but {configured} is configured; set mysql.replication-tls.mode = \"{}\" and mysql.replication-tls.ca-file (its path on \
             the MySQL hosts) for the Bloodraven components",
            now.mode
        ));
    }
    let certificate = now.certificate.as_ref().filter(|_| configured.certificate.is_none())?;
    Some(format!(
        "the replica presents the client certificate {:?}, but none is configured; set mysql.replication-tls.cert-file and mysql.replication-tls.key-file (their \
         paths on the MySQL hosts) for the Bloodraven components",
        certificate.file
    ))
}

/// Returns a steady-state note for a replica: the protection that the next failover would lose, or an earlier one has
/// lost.
pub fn tls_status_note(now: &ChannelTls, configured: &ChannelTls) -> Option<String> {
    if let Some(lost) = describe_tls_downgrade(now, configured) {
        return Some(format!(
            "planned failovers are blocked because replication would lose TLS protection: {lost}"
        ));
    }
    if !configured.mode.verifies() || now.mode >= configured.mode {
        return None;
    }
    let authority = configured
        .authority
        .as_deref()
        .unwrap_or_default()
        .replace('\\', "\\\\")
        .replace('\'', "''");
    Some(format!(
        "replicates with {now} although {configured} is configured; to fix this, run: STOP REPLICA IO_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_SSL=1, \
         SOURCE_SSL_CA='{authority}', SOURCE_SSL_VERIFY_SERVER_CERT={}; START REPLICA IO_THREAD",
        u8::from(configured.mode == TlsMode::VerifyIdentity)
    ))
}

#[cfg(test)]
mod tests {
    use bloodraven_types::tls::ChannelCertificate;

    use super::*;

    fn channel(mode: TlsMode) -> ChannelTls {
        ChannelTls {
            mode,
            authority: mode.verifies().then(|| "/etc/mysql/ca.pem".to_owned()),
            certificate: None,
        }
    }

    /// Verification that the configuration lacks is reported with the keys that preserve it. Verification that an
    /// earlier failover lost is reported with the statement that restores it.
    /// spec: X-TLS-01
    #[test]
    fn lost_checks_are_named() {
        use TlsMode::{Disabled, Required, VerifyCa, VerifyIdentity};
        for (now, configured, is_lost, is_missing) in [
            (VerifyIdentity, VerifyIdentity, false, false),
            (VerifyIdentity, VerifyCa, true, false),
            (VerifyCa, Required, true, false),
            (Required, Disabled, false, false),
            (Required, VerifyCa, false, true),
            (VerifyCa, VerifyIdentity, false, true),
            (Disabled, Required, false, false),
        ] {
            let (now, configured) = (channel(now), channel(configured));
            let message = describe_tls_downgrade(&now, &configured);
            assert_eq!(message.is_some(), is_lost, "{now} {configured}");
            assert!(message.is_none_or(|message| message.contains(&format!("mode = \"{}\"", now.mode))));
            let message = tls_status_note(&now, &configured).unwrap_or_default();
            assert_eq!(
                message.contains("SOURCE_SSL_CA='/etc/mysql/ca.pem'"),
                is_missing,
                "{message}"
            );
        }
    }

    /// Losing the client certificate, which an account with `REQUIRE X509` needs, is reported too.
    /// spec: X-TLS-01
    #[test]
    fn a_lost_certificate_is_named() {
        let mut now = channel(TlsMode::Required);
        now.certificate = Some(ChannelCertificate {
            file: "/c.pem".to_owned(),
            key: "/k.pem".to_owned(),
        });
        assert!(
            describe_tls_downgrade(&now, &channel(TlsMode::VerifyIdentity))
                .unwrap()
                .contains("mysql.replication-tls.cert-file")
        );
        assert_eq!(describe_tls_downgrade(&now, &now), None);
    }
}
