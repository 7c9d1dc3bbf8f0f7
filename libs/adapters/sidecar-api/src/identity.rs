//! Loads certificates and builds the TLS configurations that verify peers by name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bloodraven_ports::{CredentialsError, GroupSecret};
use bloodraven_types::Timestamp;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::validity;

/// A certificate, its private key, and the CA used to verify peers.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate and any intermediate certificates, as PEM.
    pub certificate: PathBuf,
    /// The private key, as PEM.
    pub key: PathBuf,
    /// The CA certificates, as PEM.
    pub ca_file: PathBuf,
}

/// An error loading an [`Identity`].
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file is missing or does not contain the expected kind of PEM data.
    #[error("{path} cannot be used: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: pem::Error,
    },
    /// The certificate and key do not match, or the CA file has no usable certificate.
    #[error("invalid TLS configuration for certificate {path}: {detail}")]
    Tls {
        /// The certificate.
        path: PathBuf,
        /// The TLS library's error message.
        detail: String,
    },
}

/// Converts `name` to a TLS server name. A site or group whose name is not a valid DNS name cannot have a certificate.
pub(crate) fn server_name(name: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).ok()
}

/// Whether the authenticated peer's certificate is valid for `name`.
pub(crate) fn is_valid_for_name(certificate: Option<&CertificateDer<'_>>, name: &str) -> bool {
    let (Some(certificate), Some(name)) = (certificate, server_name(name)) else {
        return false;
    };
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&name).is_ok())
}

/// The contents of an identity's files.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Vec<u8>,
}

impl Files {
    /// Returns the earliest expiry time of the certificates, including those of the CA.
    pub(crate) fn earliest_expiry(&self) -> Option<Timestamp> {
        let all = [&self.certificate, &self.authority];
        let certificates = all.into_iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem));
        certificates.flatten().filter_map(|one| validity::expiry(&one)).min()
    }
}

impl Identity {
    /// Reads the files.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub(crate) fn read(&self) -> Result<Files, IdentityError> {
        let read = |path: &Path| std::fs::read(path).map_err(|error| file_error(path, pem::Error::Io(error)));
        Ok(Files {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authority: read(&self.ca_file)?,
        })
    }

    /// Builds the client configuration, which verifies the server's name.
    ///
    /// # Errors
    /// Fails if the certificate, key or CA is invalid.
    pub(crate) fn client_config(&self, files: &Files) -> Result<Arc<ClientConfig>, IdentityError> {
        let (certificates, key) = self.chain_and_key(files)?;
        let config = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| self.tls_error(error))?
            .with_root_certificates(self.roots(files)?)
            .with_client_auth_cert(certificates, key)
            .map_err(|error| self.tls_error(error))?;
        Ok(Arc::new(config))
    }

    /// Builds the server configuration, which requires a client certificate signed by the CA.
    ///
    /// # Errors
    /// Fails if the certificate, key or CA is invalid.
    pub(crate) fn server_config(&self, files: &Files) -> Result<Arc<ServerConfig>, IdentityError> {
        let (certificates, key) = self.chain_and_key(files)?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(self.roots(files)?.into(), default_provider().into())
                .build()
                .map_err(|error| self.tls_error(error))?;
        let config = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| self.tls_error(error))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates, key)
            .map_err(|error| self.tls_error(error))?;
        Ok(Arc::new(config))
    }

    fn chain_and_key(
        &self,
        files: &Files,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), IdentityError> {
        // The parser's error may quote a line of the key.
        let key =
            PrivateKeyDer::from_pem_slice(&files.key).map_err(|_| file_error(&self.key, pem::Error::NoItemsFound))?;
        Ok((certificates(&self.certificate, &files.certificate)?, key))
    }

    fn roots(&self, files: &Files) -> Result<RootCertStore, IdentityError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.ca_file, &files.authority)? {
            roots.add(certificate).map_err(|error| self.tls_error(error))?;
        }
        Ok(roots)
    }

    fn tls_error(&self, error: impl std::fmt::Display) -> IdentityError {
        IdentityError::Tls {
            path: self.certificate.clone(),
            detail: error.to_string(),
        }
    }
}

/// Builds the client configuration from a group's `spec.credentials.sidecarsSecret`.
pub(crate) fn client_config_from_secret(secret: &GroupSecret) -> Result<Arc<ClientConfig>, CredentialsError> {
    let [certificate, key, authority] = ["tls.crt", "tls.key", "ca.crt"];
    let files = Files {
        certificate: secret.expose(certificate)?.into(),
        key: secret.expose(key)?.into(),
        authority: secret.expose(authority)?.into(),
    };
    let names = Identity {
        certificate: certificate.into(),
        key: key.into(),
        ca_file: authority.into(),
    };
    names.client_config(&files).map_err(|error| CredentialsError {
        secret: secret.name.clone(),
        detail: error.to_string(),
    })
}

fn certificates(path: &Path, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(content)
        .collect::<Result<_, _>>()
        .map_err(|source| file_error(path, source))?;
    if found.is_empty() {
        return Err(file_error(path, pem::Error::NoItemsFound));
    }
    Ok(found)
}

fn file_error(path: &Path, source: pem::Error) -> IdentityError {
    IdentityError::File {
        path: path.to_owned(),
        source,
    }
}
