//! The CA of a compose project. Its key persists; the certificates that it signs are reissued on each start.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use bloodraven_lab::write_private;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The validity of the CA certificate.
const CA_VALIDITY_DAYS: u32 = 3650;
/// The validity of an issued certificate.
const CERTIFICATE_DAYS: u32 = 365;
/// The allowed clock skew between the containers and the host.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// Signs certificates.
pub(crate) struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate (PEM).
    pub(crate) certificate: String,
}

/// A certificate and its key (PEM).
pub(crate) struct IssuedCertificate {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl CertificateAuthority {
    /// Loads the CA from `dir`, or creates one if there is none.
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Self> {
        let (key_file, certificate_file) = (dir.join("ca.key"), dir.join("ca.crt"));
        let parameters = parameters()?;
        if certificate_file.exists() {
            let read =
                |path: &Path| std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
            let key = KeyPair::from_pem(&read(&key_file)?).context("reading the CA key")?;
            return Ok(Self {
                issuer: Issuer::new(parameters, key),
                certificate: read(&certificate_file)?,
            });
        }
        let key = KeyPair::generate().context("generating the CA key")?;
        let certificate = parameters
            .self_signed(&key)
            .context("signing the CA certificate")?
            .pem();
        write_private(&key_file, key.serialize_pem().as_bytes())?;
        // Write the certificate last, because its presence implies that the key exists.
        write_private(&certificate_file, certificate.as_bytes())?;
        Ok(Self {
            issuer: Issuer::new(parameters, key),
            certificate,
        })
    }

    /// Issues a server and client certificate for these names and addresses.
    pub(crate) fn issue(&self, names: &[&str]) -> anyhow::Result<IssuedCertificate> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let context = || format!("issuing a certificate for {}", names.join(", "));
        let mut parameters = CertificateParams::new(names.clone()).with_context(context)?;
        parameters.distinguished_name.push(DnType::CommonName, "bloodraven");
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        set_validity(&mut parameters, CERTIFICATE_DAYS);
        let key = KeyPair::generate().with_context(context)?;
        let certificate = parameters.signed_by(&key, &self.issuer).with_context(context)?;
        Ok(IssuedCertificate {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// The CA's parameters. Only its name and key affect the certificates that it signs.
fn parameters() -> anyhow::Result<CertificateParams> {
    let mut parameters = CertificateParams::new(Vec::<String>::new()).context("building the CA parameters")?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, "bloodraven-compose");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut parameters, CA_VALIDITY_DAYS);
    Ok(parameters)
}

fn set_validity(parameters: &mut CertificateParams, days: u32) {
    #[expect(
        clippy::disallowed_methods,
        reason = "certificates are validated against the wall clock"
    )]
    let now = SystemTime::now();
    parameters.not_before = OffsetDateTime::from(now - MAX_CLOCK_SKEW);
    parameters.not_after = OffsetDateTime::from(now + DAY * days);
}
