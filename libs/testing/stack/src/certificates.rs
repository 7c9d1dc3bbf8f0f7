//! Certificates for sidecars and controllers: one CA per stack and one key per site.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;

use crate::error::StackError;
use crate::files;

/// Paths of a component's certificate and key, and of the shared CA certificate.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The CA certificate.
    pub ca_file: PathBuf,
}

/// Validity of the CA in days, which is longer than any stack runs.
const CA_VALIDITY_DAYS: &str = "30";
/// A certificate lifetime equal to that of the CA.
pub const FULL_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// The configuration file for `openssl ca`, which is needed to set a certificate's expiry to the second.
const CA_CONFIG_FILE: &str = "ca.cnf";
const CA_CONFIG: &str = "[ca]\ndefault_ca = stack\n[stack]\nnew_certs_dir = .\ndatabase = index.txt\nrand_serial = yes\n\
                        default_md = sha256\npolicy = any\nunique_subject = no\n[any]\ncommonName = supplied\n";
const EXTENSIONS: &str = "basicConstraints = critical, CA:FALSE\nkeyUsage = critical, digitalSignature\n\
                          extendedKeyUsage = serverAuth, clientAuth\n";

/// Creates the CA in `dir`, which must be new or empty.
///
/// # Errors
/// If the directory cannot be written or openssl fails.
pub fn create_ca(dir: &Path) -> Result<(), StackError> {
    std::fs::create_dir_all(dir).map_err(|source| StackError::io("create", dir, source))?;
    files::write_private(&dir.join(CA_CONFIG_FILE), CA_CONFIG)?;
    files::write_private(&dir.join("index.txt"), "")?;
    let new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
    openssl(
        dir,
        ["req", "-x509"].into_iter().chain(new_key).chain([
            "-keyout",
            "ca.key",
            "-out",
            "ca.crt",
            "-subj",
            "/CN=bloodraven-stack",
            "-days",
            CA_VALIDITY_DAYS,
        ]),
    )
}

/// Issues a certificate for `name` only that expires after `good_for`. Replaces any existing certificate and key.
///
/// # Errors
/// If the directory cannot be written or openssl fails.
pub fn issue(dir: &Path, name: &str, good_for: Duration) -> Result<Certificate, StackError> {
    let file = |extension: &str| format!("{name}.{extension}");
    let text = format!("{EXTENSIONS}subjectAltName = DNS:{name}\n");
    files::write_private(&dir.join(file("ext")), &text)?;
    let (key, request, extensions, certificate) = (file("key"), file("csr"), file("ext"), file("crt"));
    let subject = "/CN=bloodraven";
    openssl(
        dir,
        [
            "req",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-keyout",
            &key,
            "-out",
            &request,
            "-subj",
            subject,
        ],
    )?;
    #[expect(
        clippy::disallowed_methods,
        reason = "the components compare the expiry with the machine's clock"
    )]
    let end = Timestamp::now() + good_for;
    openssl(
        dir,
        [
            "ca",
            "-batch",
            "-notext",
            "-config",
            CA_CONFIG_FILE,
            "-cert",
            "ca.crt",
            "-keyfile",
            "ca.key",
            "-in",
            &request,
            "-extfile",
            &extensions,
            "-enddate",
            &end.strftime("%y%m%d%H%M%SZ").to_string(),
            "-out",
            &certificate,
        ],
    )?;
    Ok(Certificate {
        certificate: dir.join(certificate),
        key: dir.join(key),
        ca_file: dir.join("ca.crt"),
    })
}

fn openssl<'a>(dir: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Result<(), StackError> {
    let mut command = Command::new("openssl");
    command.args(arguments).current_dir(dir);
    let output = command
        .output()
        .map_err(|source| StackError::io("run", Path::new("openssl"), source))?;
    if output.status.success() {
        return Ok(());
    }
    Err(StackError::Command {
        command: format!("{command:?}"),
        status: output.status.to_string(),
        output: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}
