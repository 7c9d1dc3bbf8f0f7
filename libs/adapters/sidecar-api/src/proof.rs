//! Certificate verification, so that the tool that issues certificates can leave valid ones in place.

use std::time::Duration;

use bloodraven_types::Timestamp;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::identity::server_name;
use crate::validity;

/// Why a certificate would be rejected.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The certificate's PEM text is empty or malformed.
    #[error("no valid PEM certificate was found")]
    NoCertificate,
    /// The CA's PEM text is empty or malformed.
    #[error("no valid CA certificate was found")]
    NoCa,
    /// The certificate is not valid X.509.
    #[error("the certificate cannot be parsed: {0}")]
    Malformed(webpki::Error),
    /// The signature, the validity period or the key usage is wrong.
    #[error("certificate verification failed: {0}")]
    Untrusted(webpki::Error),
    /// The certificate does not include this name.
    #[error("the certificate is not valid for the name {0}")]
    WrongName(String),
    /// The key's PEM text is empty or malformed.
    #[error("the private key cannot be parsed: {0}")]
    MalformedKey(rustls::pki_types::pem::Error),
    /// The key is of an unsupported type, or does not match the certificate.
    #[error("the private key cannot be used: {0}")]
    UnusableKey(rustls::Error),
}

/// Returns the earliest expiry time of the PEM certificates, or `None` if none can be parsed.
pub fn certificate_expiry(certificates: &str) -> Option<Timestamp> {
    let all = CertificateDer::pem_slice_iter(certificates.as_bytes()).flatten();
    all.filter_map(|one| validity::expiry(&one)).min()
}

/// Verifies that the certificate and key authenticate `name` at time `at`, both as a server and as a client, to peers
/// that trust the CA `authority`. The certificates and the key are PEM.
///
/// # Errors
/// Returns the first check that failed.
pub fn verify_certificate_identity(
    certificate: &str,
    key: &str,
    authority: &str,
    name: &str,
    at: Timestamp,
) -> Result<(), CertificateError> {
    verify_certificate_chain(certificate, authority, at)?;
    let chain = parse_certificates(certificate).ok_or(CertificateError::NoCertificate)?;
    let leaf = chain.first().ok_or(CertificateError::NoCertificate)?;
    let leaf = EndEntityCert::try_from(leaf).map_err(CertificateError::Malformed)?;
    let has_name = server_name(name).is_some_and(|name| leaf.verify_is_valid_for_subject_name(&name).is_ok());
    if !has_name {
        return Err(CertificateError::WrongName(name.to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(CertificateError::MalformedKey)?;
    let pair = CertifiedKey::from_der(chain.clone(), key, &default_provider());
    pair.map(drop).map_err(CertificateError::UnusableKey)
}

/// Verifies that the CA `authority` signed the certificate for server and client use, and that the certificate is valid
/// at time `at`. Does not check the name or the key. The certificates are PEM.
///
/// # Errors
/// Returns the first check that failed.
pub fn verify_certificate_chain(certificate: &str, authority: &str, at: Timestamp) -> Result<(), CertificateError> {
    let chain = parse_certificates(certificate).ok_or(CertificateError::NoCertificate)?;
    let trusted = parse_certificates(authority).ok_or(CertificateError::NoCa)?;
    let anchors: Vec<_> = trusted
        .iter()
        .filter_map(|one| anchor_from_trusted_cert(one).ok())
        .collect();
    let (leaf, intermediates) = chain.split_first().ok_or(CertificateError::NoCertificate)?;
    let leaf = EndEntityCert::try_from(leaf).map_err(CertificateError::Malformed)?;
    let seconds = u64::try_from(at.inner().as_second()).unwrap_or_default();
    let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
        leaf.verify_for_usage(ALL_VERIFICATION_ALGS, &anchors, intermediates, time, usage, None, None)
            .map_err(CertificateError::Untrusted)?;
    }
    Ok(())
}

/// Parses PEM certificates. Returns `None` if there are none or if any is malformed.
fn parse_certificates(text: &str) -> Option<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .ok()?;
    (!found.is_empty()).then_some(found)
}
