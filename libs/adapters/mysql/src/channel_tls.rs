//! Chooses the TLS settings of a replication channel when its source changes: as configured, but never weaker than
//! before.
//!
//! A channel that verifies its source's certificate or presents a client certificate was set up by an administrator.
//! Those settings are kept if the configuration is weaker or absent (X-TLS-01). A server without a channel has no
//! settings to keep, because `RESET REPLICA ALL` discards them.

use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};

use crate::options::ReplicationTls;
use crate::rows::{ResultSets, RowParseError, column};
use crate::statement::quoted;

/// Parses the TLS settings from `SHOW REPLICA STATUS`. With several channels, returns the strictest. The channel to a
/// standby's outside source, which does not retry, does not count: its settings suit no site.
pub(crate) fn read(answer: &ResultSets) -> Result<Option<ChannelTls>, RowParseError> {
    let mut strictest: Option<ChannelTls> = None;
    for row in answer.first().ok_or("no result set for SHOW REPLICA STATUS")? {
        let setting = |name: &str| {
            column::<Option<String>>(row, name).map(|text| text.filter(|text| !text.is_empty() && text != "No"))
        };
        if column::<Option<u64>>(row, "Source_Retry_Count")? == Some(1) {
            continue;
        }
        let authority = setting("Source_SSL_CA_File")?.or(setting("Source_SSL_CA_Path")?);
        // The server treats a CA without `SOURCE_SSL_VERIFY_SERVER_CERT` as `verify-ca`.
        let mode = match (
            setting("Source_SSL_Allowed")?,
            setting("Source_SSL_Verify_Server_Cert")?,
            &authority,
        ) {
            (None, _, _) => TlsMode::Disabled,
            (Some(_), Some(_), _) => TlsMode::VerifyIdentity,
            (Some(_), None, Some(_)) => TlsMode::VerifyCa,
            (Some(_), None, None) => TlsMode::Required,
        };
        let key = setting("Source_SSL_Key")?.unwrap_or_default();
        let certificate = setting("Source_SSL_Cert")?.map(|file| ChannelCertificate { file, key });
        if strictest.as_ref().is_none_or(|strictest| strictest.mode < mode) {
            strictest = Some(ChannelTls {
                mode,
                authority,
                certificate,
            });
        }
    }
    Ok(strictest)
}

/// Whether the channel keeps its verification settings: they are stricter than the configured ones, or equally strict
/// while nothing is configured explicitly for replication.
fn should_keep_current(configured: &ReplicationTls, current: &ChannelTls) -> bool {
    current.mode.verifies()
        && (current.mode > configured.channel.mode
            || (current.mode == configured.channel.mode && !configured.replaces_equal_checks))
}

/// Builds the TLS options of `CHANGE REPLICATION SOURCE TO`. Omitted options keep their previous values, so all of them
/// are set unless the channel keeps its own.
pub(crate) fn options(configured: &ReplicationTls, current: Option<&ChannelTls>) -> String {
    let wanted = &configured.channel;
    let mut options = if current.is_some_and(|current| should_keep_current(configured, current)) {
        "SOURCE_SSL=1".to_owned()
    } else {
        let authority = wanted.authority.as_deref().filter(|_| wanted.mode.verifies());
        format!(
            "SOURCE_SSL={}, SOURCE_SSL_VERIFY_SERVER_CERT={}, SOURCE_SSL_CA={}, SOURCE_SSL_CAPATH=''",
            u8::from(wanted.mode != TlsMode::Disabled),
            u8::from(wanted.mode == TlsMode::VerifyIdentity),
            quoted(authority.unwrap_or_default())
        )
    };
    if let Some(ChannelCertificate { file, key }) = &wanted.certificate {
        options.push_str(&format!(
            ", SOURCE_SSL_CERT={}, SOURCE_SSL_KEY={}",
            quoted(file),
            quoted(key)
        ));
    }
    options
}

/// Builds the statements that give `CLONE INSTANCE` the TLS settings that a replication channel would use.
pub(crate) fn clone_variables(configured: &ReplicationTls, current: Option<&ChannelTls>) -> String {
    let wanted = &configured.channel;
    let kept = current
        .filter(|current| should_keep_current(configured, current))
        .unwrap_or(wanted);
    let authority = kept.authority.as_ref().filter(|_| kept.mode.verifies());
    let certificate = wanted
        .certificate
        .as_ref()
        .or(current.and_then(|current| current.certificate.as_ref()));
    let variables = [
        ("clone_ssl_ca", authority),
        ("clone_ssl_cert", certificate.map(|certificate| &certificate.file)),
        ("clone_ssl_key", certificate.map(|certificate| &certificate.key)),
    ];
    variables
        .into_iter()
        .filter_map(|(name, file)| Some(format!("SET GLOBAL {name} = {}; ", quoted(file?))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channel(mode: TlsMode, authority: &str) -> ChannelTls {
        ChannelTls {
            mode,
            authority: (!authority.is_empty()).then(|| authority.to_owned()),
            certificate: None,
        }
    }

    fn configured(mode: TlsMode, authority: &str, replaces_equal_checks: bool) -> ReplicationTls {
        ReplicationTls {
            channel: channel(mode, authority),
            replaces_equal_checks,
        }
    }

    /// Verification is never weakened, `verify-ca` and `verify-identity` are distinct, and explicit replication
    /// settings replace existing ones that are not stricter. spec: X-TLS-01
    #[test]
    fn a_channel_never_checks_less_than_before() {
        use TlsMode::{Disabled, Required, VerifyCa, VerifyIdentity};
        let all = |ssl: u8, verify: u8, ca: &str| {
            format!(
                "SOURCE_SSL={ssl}, SOURCE_SSL_VERIFY_SERVER_CERT={verify}, SOURCE_SSL_CA='{ca}', SOURCE_SSL_CAPATH=''"
            )
        };
        let kept = "SOURCE_SSL=1".to_owned();
        for (wanted, replaces, before, expected) in [
            (VerifyIdentity, true, None, all(1, 1, "/ca\\'s.pem")),
            (VerifyCa, true, None, all(1, 0, "/ca\\'s.pem")),
            (Required, false, None, all(1, 0, "")),
            (Disabled, true, None, all(0, 0, "")),
            (Required, false, Some(Required), all(1, 0, "")),
            (Required, false, Some(VerifyCa), kept.clone()),
            (Disabled, true, Some(VerifyIdentity), kept.clone()),
            (VerifyCa, true, Some(VerifyIdentity), kept.clone()),
            (VerifyCa, true, Some(VerifyCa), all(1, 0, "/ca\\'s.pem")),
            (VerifyCa, false, Some(VerifyCa), kept.clone()),
            (VerifyIdentity, false, Some(VerifyCa), all(1, 1, "/ca\\'s.pem")),
        ] {
            let before = before.map(|mode| channel(mode, "/own.pem"));
            let actual = options(&configured(wanted, "/ca's.pem", replaces), before.as_ref());
            assert_eq!(actual, expected, "{wanted} {replaces} {before:?}");
        }
    }

    /// A client certificate configured for replication is added to the retained settings, and a clone uses the same
    /// settings. spec: X-TLS-01
    #[test]
    fn a_configured_certificate_is_shown() {
        let mut wanted = configured(TlsMode::Required, "", true);
        let own = channel(TlsMode::VerifyCa, "/own.pem");
        assert_eq!(clone_variables(&wanted, None), "");
        wanted.channel.certificate = Some(ChannelCertificate {
            file: "/c.pem".to_owned(),
            key: "/k.pem".to_owned(),
        });
        assert_eq!(
            options(&wanted, Some(&own)),
            "SOURCE_SSL=1, SOURCE_SSL_CERT='/c.pem', SOURCE_SSL_KEY='/k.pem'"
        );
        assert_eq!(
            clone_variables(&wanted, Some(&own)),
            "SET GLOBAL clone_ssl_ca = '/own.pem'; SET GLOBAL clone_ssl_cert = '/c.pem'; SET GLOBAL clone_ssl_key = '/k.pem'; "
        );
    }
}
