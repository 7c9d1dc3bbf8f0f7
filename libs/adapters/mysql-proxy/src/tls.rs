//! The TLS configurations for clients and for servers.
//!
//! The proxy presents no client certificate to a server: every client would then satisfy `REQUIRE X509`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bloodraven_types::tls::TlsMode;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::options::TlsOptions;

/// Why the proxy's keys and certificates cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or is not PEM.
    #[error("cannot read the PEM file {path}: {1}", path = .0.display())]
    File(PathBuf, pem::Error),
    /// A certificate is invalid or does not match its key.
    #[error("unusable certificate or key: {0}")]
    Invalid(#[from] rustls::Error),
    /// The cryptographic library failed.
    #[error("cannot generate a key")]
    Generate,
}

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
}

impl Tls {
    pub(crate) fn load(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self {
            acceptor: acceptor(options)?,
            connector: connector(options)?,
        })
    }

    /// Reads the files again. A self-signed certificate is kept.
    pub(crate) fn reload(self, options: &TlsOptions) -> Result<Self, TlsError> {
        match options.certificate {
            Some(_) => Self::load(options),
            None => connector(options).map(|connector| Self { connector, ..self }),
        }
    }
}

fn acceptor(options: &TlsOptions) -> Result<TlsAcceptor, TlsError> {
    let (chain, key) = match &options.certificate {
        Some(files) => (
            read_certificates(&files.certificate)?,
            PrivateKeyDer::from_pem_file(&files.key).map_err(|error| TlsError::File(files.key.clone(), error))?,
        ),
        None => {
            let own =
                rcgen::generate_simple_self_signed(["bloodraven-proxy".to_owned()]).map_err(|_| TlsError::Generate)?;
            (
                vec![own.cert.der().clone()],
                PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into()),
            )
        }
    };
    let config = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}

fn connector(options: &TlsOptions) -> Result<TlsConnector, TlsError> {
    let provider = aws_lc_rs::default_provider();
    let mut verifier = Verifier {
        mode: options.server_mode,
        roots: RootCertStore::empty(),
        algorithms: provider.signature_verification_algorithms,
    };
    if let Some(file) = &options.server_ca_file {
        for certificate in read_certificates(file)? {
            verifier.roots.add(certificate)?;
        }
    }
    let mut config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // Tickets are stored by host name, which several servers may share.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    CertificateDer::pem_file_iter(file)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .and_then(|found| {
            if found.is_empty() {
                Err(pem::Error::NoItemsFound)
            } else {
                Ok(found)
            }
        })
        .map_err(|error| TlsError::File(file.to_owned(), error))
}

/// Verifies as much as the MySQL client does for the same `--ssl-mode`.
#[derive(Debug)]
struct Verifier {
    mode: TlsMode,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.mode.verifies() {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            if self.mode == TlsMode::VerifyIdentity {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
