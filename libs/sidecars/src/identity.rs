//! Certificates by name, and the settings of TLS that check them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bloodraven_types::Timestamp;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::validity;

/// A certificate, its key, and the authority that vouches for the other side.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate and what leads from it to the authority, PEM.
    pub certificate: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// The authority's certificates, PEM.
    pub authority: PathBuf,
}

/// Why an identity cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file is missing or holds no PEM of the kind.
    #[error("{path} cannot be used: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: pem::Error,
    },
    /// Certificate and key do not go together, or the authority has none that can be used.
    #[error("{path} makes no identity: {detail}")]
    Tls {
        /// The certificate.
        path: PathBuf,
        /// What the library said.
        detail: String,
    },
}

/// The name as TLS wants it; a site or group whose name is none has no certificate either.
pub(crate) fn server_name(name: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).ok()
}

/// Whether the certificate that the other side has proven to own carries the name.
pub(crate) fn carries(certificate: Option<&CertificateDer<'_>>, name: &str) -> bool {
    let (Some(certificate), Some(name)) = (certificate, server_name(name)) else {
        return false;
    };
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&name).is_ok())
}

/// What an identity's files hold.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Vec<u8>,
}

impl Files {
    /// When the first certificate of them ends.
    pub(crate) fn end(&self) -> Option<Timestamp> {
        let all = [&self.certificate, &self.authority];
        let certificates = all.into_iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem));
        certificates.flatten().filter_map(|one| validity::ends(&one)).min()
    }
}

impl Identity {
    /// Reads the files.
    ///
    /// # Errors
    /// When one is missing.
    pub(crate) fn read(&self) -> Result<Files, IdentityError> {
        let read = |path: &Path| std::fs::read(path).map_err(|error| file(path, pem::Error::Io(error)));
        Ok(Files {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authority: read(&self.authority)?,
        })
    }

    /// For asking: the server proves its name.
    ///
    /// # Errors
    /// When the files make no identity.
    pub(crate) fn client_config(&self, files: &Files) -> Result<Arc<ClientConfig>, IdentityError> {
        let (certificates, key) = self.own(files)?;
        let config = ClientConfig::builder()
            .with_root_certificates(self.roots(files)?)
            .with_client_auth_cert(certificates, key)
            .map_err(|error| self.tls(error))?;
        Ok(Arc::new(config))
    }

    /// For answering: a client without a certificate of the authority cannot send a request.
    ///
    /// # Errors
    /// When the files make no identity.
    pub(crate) fn server_config(&self, files: &Files) -> Result<Arc<ServerConfig>, IdentityError> {
        let (certificates, key) = self.own(files)?;
        let verifier = WebPkiClientVerifier::builder(Arc::new(self.roots(files)?))
            .build()
            .map_err(|error| self.tls(error))?;
        let config = ServerConfig::builder()
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates, key)
            .map_err(|error| self.tls(error))?;
        Ok(Arc::new(config))
    }

    fn own(&self, files: &Files) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), IdentityError> {
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|source| file(&self.key, source))?;
        Ok((certificates(&self.certificate, &files.certificate)?, key))
    }

    fn roots(&self, files: &Files) -> Result<RootCertStore, IdentityError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authority, &files.authority)? {
            roots.add(certificate).map_err(|error| self.tls(error))?;
        }
        Ok(roots)
    }

    fn tls(&self, error: impl std::fmt::Display) -> IdentityError {
        IdentityError::Tls {
            path: self.certificate.clone(),
            detail: error.to_string(),
        }
    }
}

fn certificates(path: &Path, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(content)
        .collect::<Result<_, _>>()
        .map_err(|source| file(path, source))?;
    if found.is_empty() {
        return Err(file(path, pem::Error::NoItemsFound));
    }
    Ok(found)
}

fn file(path: &Path, source: pem::Error) -> IdentityError {
    IdentityError::File {
        path: path.to_owned(),
        source,
    }
}
