//! The certificate authority of one compose project. Its key stays; certificates are made anew at each start.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use bloodraven_lab::write_private;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long the authority is good for.
const AUTHORITY_DAYS: u32 = 3650;
/// How long a certificate is.
const CERTIFICATE_DAYS: u32 = 365;
/// How much the clocks of containers and host may differ.
const CLOCKS: Duration = Duration::from_secs(3600);

/// Signs certificates.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate (PEM).
    pub(crate) certificate: String,
}

/// A certificate and its key (PEM).
pub(crate) struct Certified {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    /// The authority whose key lies in this folder; made when there is none.
    pub(crate) fn open(folder: &Path) -> anyhow::Result<Self> {
        let (key_file, certificate_file) = (folder.join("ca.key"), folder.join("ca.crt"));
        let parameters = parameters()?;
        if certificate_file.exists() {
            let read =
                |path: &Path| std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
            let key = KeyPair::from_pem(&read(&key_file)?).context("reading the authority's key")?;
            return Ok(Self {
                issuer: Issuer::new(parameters, key),
                certificate: read(&certificate_file)?,
            });
        }
        let key = KeyPair::generate().context("making the authority's key")?;
        let certificate = parameters.self_signed(&key).context("signing the authority")?.pem();
        write_private(&key_file, key.serialize_pem().as_bytes())?;
        // Last: it says that the key is there.
        write_private(&certificate_file, certificate.as_bytes())?;
        Ok(Self {
            issuer: Issuer::new(parameters, key),
            certificate,
        })
    }

    /// A certificate for these names and addresses, for servers and clients.
    pub(crate) fn certify(&self, names: &[&str]) -> anyhow::Result<Certified> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let doing = || format!("making a certificate for {}", names.join(", "));
        let mut parameters = CertificateParams::new(names.clone()).with_context(doing)?;
        parameters.distinguished_name.push(DnType::CommonName, "bloodraven");
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        good_for(&mut parameters, CERTIFICATE_DAYS);
        let key = KeyPair::generate().with_context(doing)?;
        let certificate = parameters.signed_by(&key, &self.issuer).with_context(doing)?;
        Ok(Certified {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// What the authority is. Only its name and key matter to those that it signs for.
fn parameters() -> anyhow::Result<CertificateParams> {
    let mut parameters = CertificateParams::new(Vec::<String>::new()).context("describing the authority")?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, "bloodraven-compose");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    good_for(&mut parameters, AUTHORITY_DAYS);
    Ok(parameters)
}

fn good_for(parameters: &mut CertificateParams, days: u32) {
    #[expect(
        clippy::disallowed_methods,
        reason = "the programs compare certificates with this clock"
    )]
    let now = SystemTime::now();
    parameters.not_before = OffsetDateTime::from(now - CLOCKS);
    parameters.not_after = OffsetDateTime::from(now + DAY * days);
}
