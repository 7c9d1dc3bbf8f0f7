//! Simulated sidecars: the real server with mutual TLS, in front of a sidecar that is always ready and consents.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_lab::write_private;
use bloodraven_service::SystemClock;
use bloodraven_sidecar_api::{Answer, Credentials, Identity, Request, Responder, serve};
use bloodraven_stack::Stack;
use bloodraven_types::SiteName;
use bloodraven_types::lease::{Consented, SidecarStatus};
use bloodraven_types::names::sidecar_certificate;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::group::{SIDECAR_PORT, SITES, SimulatedGroup};

/// The stack's CA. It issues in process, because thousands of `openssl` commands would take minutes.
pub(super) struct Ca {
    dir: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

#[derive(Clone)]
struct Sidecar {
    group: Arc<SimulatedGroup>,
    site: usize,
    name: SiteName,
}

impl Ca {
    pub(super) fn of(stack: &Stack) -> anyhow::Result<Self> {
        let dir = stack.keys();
        let key = KeyPair::from_pem(&std::fs::read_to_string(dir.join("ca.key"))?)?;
        let mut subject = CertificateParams::default();
        subject.distinguished_name.push(DnType::CommonName, "bloodraven-stack");
        let issuer = Issuer::new(subject, key);
        Ok(Self { dir, issuer })
    }

    /// Starts the group's sidecars, which share one certificate.
    pub(super) async fn spawn_sidecars(
        &self,
        tasks: &mut JoinSet<()>,
        group: &Arc<SimulatedGroup>,
    ) -> anyhow::Result<()> {
        let names = SITES.map(|site| sidecar_certificate(&group.key, &site.into()));
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new(names)?.signed_by(&key, &self.issuer)?;
        let file = self.dir.join(format!("{}.pem", group.key.name));
        write_private(&file, (certificate.pem() + &key.serialize_pem()).as_bytes())?;
        let identity = Identity {
            certificate: file.clone(),
            key: file,
            ca_file: self.dir.join("ca.crt"),
        };
        let credentials = Credentials::load_and_watch(&identity, SystemClock::new())?;
        for (site, name) in SITES.into_iter().enumerate() {
            let listener = TcpListener::bind((group.host(site), SIDECAR_PORT)).await?;
            let sidecar = Sidecar {
                group: Arc::clone(group),
                site,
                name: name.into(),
            };
            tasks.spawn(serve(listener, credentials.clone(), group.key.clone(), sidecar));
        }
        Ok(())
    }
}

impl Responder for Sidecar {
    async fn handle(&self, _: Option<bloodraven_types::SiteName>, request: Request) -> Answer {
        if self.group.is_isolated(self.site) {
            return std::future::pending().await;
        }
        match request {
            Request::Promise { .. } => Answer::Refused("simulated sidecars ask for no promises".to_owned()),
            Request::Consent { epoch } => Answer::Consented(Consented {
                epoch,
                promise_runs_for: Duration::ZERO,
            }),
            Request::Status => Answer::Status(SidecarStatus {
                site: self.name.clone(),
                server_uuid: self.group.server_uuid(self.site).parse().ok(),
                problems: Vec::new(),
                certificate_end: None,
                saved_tail: None,
                binary_logs: None,
                unfenced_shutdown: None,
                needed_key: None,
                knows_floor: true,
                server_absent_milliseconds: None,
                standby: false,
            }),
        }
    }
}
