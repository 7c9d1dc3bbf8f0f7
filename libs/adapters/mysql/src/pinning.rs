//! Finds the CA to trust for a server that nobody has named one for, in a TLS handshake without a login.
//!
//! One of the system's CAs is preferred. Otherwise the root of the server's own chain is taken on trust, as SSH takes a host key.
//! A CA is pinned instead of the certificate, because replicas can verify only that, and because it outlasts a renewal.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_mysql_protocol::CapabilityFlags;
use bloodraven_mysql_protocol::frame::{HEADER_BYTES, parse_header, put_frame};
use bloodraven_mysql_protocol::login::{Greeting, Login};
use bloodraven_mysql_protocol::reply::ServerError;
use bloodraven_ports::ServerAddress;
use bloodraven_types::tls::TlsMode;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_parser::parse_x509_certificate;

use crate::host::Host;

/// The CA that a server's certificate leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// Its certificate, as PEM.
    pub authority: String,
    /// Whether it is one of the system's CAs, which certify anyone's server.
    pub is_public: bool,
    /// The strictest mode that the server's certificate passes.
    pub mode: TlsMode,
}

/// Why no CA was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PinError {
    /// The server did not get as far as the handshake.
    #[error("cannot connect to {address}: {cause}")]
    Unreachable {
        /// The host and the port.
        address: String,
        /// The error.
        cause: String,
    },
    /// The server has no certificate that can be verified.
    #[error("the server cannot be verified, because {0}")]
    Unverifiable(String),
}

impl Pin {
    /// Contacts the server at `address`, whose certificate should be for `name`.
    ///
    /// # Errors
    /// If the server does not respond in time, or has no usable certificate.
    pub async fn find(address: &ServerAddress, name: &str, timeout: Duration) -> Result<Self, PinError> {
        let unreachable = |cause: String| PinError::Unreachable {
            address: format!("{}:{}", address.host, address.port),
            cause,
        };
        let [host, name] =
            [&address.host, name].map(|text| Host::parse(text).map_err(|error| unreachable(error.to_string())));
        let name = ServerName::try_from(name?.certificate_name()).map_err(|error| unreachable(error.to_string()))?;
        let chain = match tokio::time::timeout(timeout, read_chain(host?.as_str(), address.port, name.clone())).await {
            Ok(Ok(Some(chain))) => chain,
            Ok(Ok(None)) => return Err(PinError::Unverifiable("it does not offer TLS".to_owned())),
            Ok(Err(error)) if error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) => {
                return Err(PinError::Unverifiable(error.to_string()));
            }
            Ok(Err(error)) => return Err(unreachable(error.to_string())),
            Err(_elapsed) => return Err(unreachable(format!("no response within {timeout:?}"))),
        };
        choose(&chain, &name, &rustls_native_certs::load_native_certs().certs).map_err(PinError::Unverifiable)
    }
}

fn choose(
    chain: &[CertificateDer<'static>],
    name: &ServerName<'_>,
    system: &[CertificateDer<'static>],
) -> Result<Pin, String> {
    let (leaf, rest) = chain.split_first().ok_or("it sent no certificate")?;
    let parsed = ParsedCertificate::try_from(leaf).map_err(|error| error.to_string())?;
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let verify = |root: &CertificateDer<'static>| {
        let mut roots = RootCertStore::empty();
        roots.add(root.clone())?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, rest, UnixTime::now(), algorithms)
    };
    let has_name = verify_server_name(&parsed, name);
    let public = system.iter().find(|root| verify(root).is_ok());
    let authority = match public {
        Some(root) => has_name
            .clone()
            .map(|()| root)
            .map_err(|error| format!("a public CA has certified it for another name ({error})"))?,
        None => {
            // OpenSSL, which replicas use, accepts only a self-signed certificate as the end of a chain.
            let is_root = |one: &&CertificateDer<'_>| {
                parse_x509_certificate(one).is_ok_and(|(_, one)| one.subject() == one.issuer())
            };
            let root = chain
                .iter()
                .rfind(is_root)
                .ok_or("it does not send its CA, which is not one of the system's")?;
            verify(root).map(|()| root).map_err(|error| error.to_string())?
        }
    };
    let lines: Vec<String> = authority
        .chunks(48)
        .map(|line| data_encoding::BASE64.encode(line))
        .collect();
    Ok(Pin {
        authority: format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            lines.join("\n")
        ),
        is_public: public.is_some(),
        mode: if has_name.is_ok() {
            TlsMode::VerifyIdentity
        } else {
            TlsMode::VerifyCa
        },
    })
}

/// The certificates that the server presents, or `None` if it does not offer TLS.
async fn read_chain(
    host: &str,
    port: u16,
    name: ServerName<'static>,
) -> std::io::Result<Option<Vec<CertificateDer<'static>>>> {
    let mut stream = TcpStream::connect((host, port)).await?;
    let mut header = [0; HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let mut packet = vec![0; parse_header(&header).map_or(0, |(length, _)| length)];
    stream.read_exact(&mut packet).await?;
    if packet.first() == Some(&0xff) {
        return Err(std::io::Error::other(
            ServerError::parse(&packet).map_err(std::io::Error::other)?.to_string(),
        ));
    }
    let greeting = Greeting::parse(&packet).map_err(std::io::Error::other)?;
    if !greeting.capabilities.contains(CapabilityFlags::CLIENT_SSL) {
        return Ok(None);
    }
    let login = Login {
        capabilities: CapabilityFlags::CLIENT_SSL,
        max_packet: 0,
        collation: greeting.collation.into(),
        user: Vec::new(),
        scramble: Vec::new(),
        schema: Vec::new(),
        plugin: Vec::new(),
        attributes: Vec::new(),
    };
    let mut request = Vec::new();
    put_frame(&mut request, &mut 1, &login.encode_tls_request());
    stream.write_all(&request).await?;
    let provider = aws_lc_rs::default_provider();
    let verifier = Arc::new(AnyChain(provider.signature_verification_algorithms));
    let config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(std::io::Error::other)?;
    let config = config
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(Some(
        stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec(),
    ))
}

/// Checks only that the server has the key of its certificate. [`choose`] judges the chain.
#[derive(Debug)]
struct AnyChain(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyChain {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    /// The name is checked whenever it matches, a public CA needs it to, and a chain without its root is refused.
    #[test]
    fn the_strictest_working_check_is_chosen() {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "authority");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        let leaf = CertificateParams::new(["db".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        let both = [leaf.der().clone(), issuer.der().clone()];
        let (alone, system) = both.split_at(1);
        for (chain, name, system, expected) in [
            (&both[..], "db", &[][..], Some((false, TlsMode::VerifyIdentity))),
            (&both, "other", &[], Some((false, TlsMode::VerifyCa))),
            (alone, "db", system, Some((true, TlsMode::VerifyIdentity))),
            (&both, "other", system, None),
            (alone, "db", &[], None),
        ] {
            let pin = choose(chain, &name.try_into().unwrap(), system).ok();
            assert_eq!(pin.as_ref().map(|pin| (pin.is_public, pin.mode)), expected, "{name}");
            assert!(pin.is_none_or(|pin| pin.authority == issuer.pem()));
        }
    }
}
