//! Certificate rotation under running sidecars and controllers, as done by Kubernetes and manually.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bloodraven_ports::{AllowedHosts, Clock as _, GroupAccess, SidecarError, Sidecars as _};
use bloodraven_service::SystemClock;
use bloodraven_sidecar_api::{
    Answer, Credentials, Identity, Request, Responder, SidecarClient, certificate_expiry, serve,
    verify_certificate_identity,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::SidecarStatus;
use bloodraven_types::{GroupKey, SiteName, names};
use tempfile::TempDir;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct HealthySidecar;

impl Responder for HealthySidecar {
    async fn handle(&self, _: Option<SiteName>, _: Request) -> Answer {
        Answer::Status(SidecarStatus {
            site: "iad".into(),
            server_uuid: None,
            problems: Vec::new(),
            certificate_end: None,
            saved_tail: None,
            binary_logs: None,
            unfenced_shutdown: None,
            needed_key: None,
            knows_floor: true,
            server_absent_milliseconds: None,
            standby: false,
        })
    }
}

fn openssl(dir: &Path, arguments: &str) {
    let output = Command::new("openssl")
        .args(arguments.split_whitespace())
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Writes to `dir` a certificate for `name`, valid for `days`, signed by the CA in the parent directory.
fn issue(dir: &Path, name: &str, days: u32) {
    std::fs::create_dir_all(dir).unwrap();
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    std::fs::write(dir.join("ext"), format!("subjectAltName = DNS:{name}\n")).unwrap();
    openssl(dir, &format!("req {key} -keyout tls.key -out csr -subj /CN=x"));
    openssl(
        dir,
        &format!(
            "x509 -req -in csr -CA ../ca.crt -CAkey ../ca.key -CAcreateserial -days {days} -extfile ext -out tls.crt"
        ),
    );
    std::fs::copy(dir.join("../ca.crt"), dir.join("ca.crt")).unwrap();
}

fn create_ca(dir: &Path) {
    std::fs::create_dir_all(dir).unwrap();
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    openssl(
        dir,
        &format!("req -x509 {key} -keyout ca.key -out ca.crt -subj /CN=ca -days 30"),
    );
}

/// A mounted Secret: its files resolve through one symlink, which an update points to a new directory.
struct MountedSecret(PathBuf);

impl MountedSecret {
    fn new(dir: PathBuf, secret: &Path) -> Self {
        std::fs::create_dir_all(&dir).unwrap();
        for file in ["tls.crt", "tls.key", "ca.crt"] {
            std::os::unix::fs::symlink(Path::new("..data").join(file), dir.join(file)).unwrap();
        }
        let this = Self(dir);
        this.replace(secret);
        this
    }

    fn replace(&self, secret: &Path) {
        let next = self.0.join("..data_tmp");
        std::os::unix::fs::symlink(secret, &next).unwrap();
        std::fs::rename(next, self.0.join("..data")).unwrap();
    }

    fn identity(&self) -> Identity {
        Identity {
            certificate: self.0.join("tls.crt"),
            key: self.0.join("tls.key"),
            ca_file: self.0.join("ca.crt"),
        }
    }
}

/// A certificate verifies only for its own name, before it expires, against its CA and with its own key.
#[test]
fn a_certificate_verifies_only_for_its_name() {
    let dir = TempDir::new().unwrap();
    let name = "iad.orders.default.sidecar.bloodraven";
    create_ca(dir.path());
    for (directory, name) in [("own", name), ("another", "pdx.orders.default.sidecar.bloodraven")] {
        issue(&dir.path().join(directory), name, 5);
    }
    let read = |file: &str| std::fs::read_to_string(dir.path().join(file)).unwrap();
    let (certificate, key, trusted) = (read("own/tls.crt"), read("own/tls.key"), read("ca.crt"));
    let now = SystemClock::default().now();
    verify_certificate_identity(&certificate, &key, &trusted, name, now).unwrap();
    let end = certificate_expiry(&certificate).unwrap();
    for (key, trusted, name, at) in [
        (&key, &trusted, name, end.after(Duration::from_secs(1))),
        (&key, &trusted, "pdx.orders.default.sidecar.bloodraven", now),
        (&read("another/tls.key"), &trusted, name, now),
        (&key, &certificate, name, now),
    ] {
        assert!(
            verify_certificate_identity(&certificate, key, trusted, name, at).is_err(),
            "{name} at {at}"
        );
    }
}

struct Fixture {
    group: GroupAccess,
    site: SiteSpec,
    client: SidecarClient,
    credentials: Credentials,
    clock: SystemClock,
    at_sidecar: MountedSecret,
    at_controller: MountedSecret,
    dir: TempDir,
}

impl Fixture {
    async fn begin() -> Self {
        let (dir, clock) = (tempfile::tempdir().unwrap(), SystemClock::new());
        let group = GroupKey::new("default", "orders");
        for generation in ["old", "new"] {
            let of = dir.path().join(generation);
            create_ca(&of);
            let days = if generation == "old" { 10 } else { 20 };
            issue(
                &of.join("sidecar"),
                &names::sidecar_certificate(&group, &SiteName::from("iad")),
                days,
            );
            issue(&of.join("controller"), names::CONTROLLER_CERTIFICATE, days);
        }
        let old = dir.path().join("old");
        let at_sidecar = MountedSecret::new(dir.path().join("at-sidecar"), &old.join("sidecar"));
        let at_controller = MountedSecret::new(dir.path().join("at-controller"), &old.join("controller"));
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let site = serde_json::json!({
            "name": "iad", "host": "127.0.0.1", "role": "PrimaryCandidate", "sidecarPort": listener.local_addr().unwrap().port(),
        });
        let credentials = Credentials::load_and_watch(&at_sidecar.identity(), clock).unwrap();
        tokio::spawn(serve(listener, credentials.clone(), group.clone(), HealthySidecar));
        let client = Credentials::load_and_watch(&at_controller.identity(), clock).unwrap();
        Self {
            group: GroupAccess {
                key: group,
                credentials: None,
            },
            site: serde_json::from_value(site).unwrap(),
            client: SidecarClient::new(client, None, Duration::from_secs(5)),
            credentials,
            clock,
            at_sidecar,
            at_controller,
            dir,
        }
    }

    async fn request_status(&self) -> Result<(), SidecarError> {
        let answer = self.client.status(&self.group, &self.site).await;
        answer.map(drop)
    }

    fn days_left(&self) -> u64 {
        let left = self.credentials.earliest_expiry().unwrap().since(self.clock.now());
        left.as_secs().div_ceil(86_400)
    }

    async fn wait_until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        let begin = Instant::now();
        while !holds().await {
            assert!(begin.elapsed() < WAIT_TIMEOUT, "not within {WAIT_TIMEOUT:?}: {what}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Running sidecars and controllers switch to certificates from a new CA, without a restart, when their mounted Secrets
/// are updated.
/// spec: X-TLS-01
#[tokio::test(flavor = "multi_thread")]
async fn replaced_certificates_are_used_without_a_restart() {
    let fixture = Fixture::begin().await;
    fixture.request_status().await.unwrap();
    assert_eq!(fixture.days_left(), 10, "the nearest end counts");
    let new = fixture.dir.path().join("new");
    fixture.at_sidecar.replace(&new.join("sidecar"));
    fixture
        .wait_until(
            "the sidecar has a certificate that the controller does not know",
            async || fixture.request_status().await.is_err(),
        )
        .await;
    assert_eq!(fixture.days_left(), 20);
    fixture.at_controller.replace(&new.join("controller"));
    fixture
        .wait_until("both have certificates of the new authority", async || {
            fixture.request_status().await.is_ok()
        })
        .await;
}

/// The client does not contact a sidecar on a disallowed host, even if its certificate is valid.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_on_a_disallowed_host_is_not_contacted() {
    let fixture = Fixture::begin().await;
    for (entry, answers) in [("*.db.example.com", false), ("127.0.0.0/8", true)] {
        let allowed = AllowedHosts::parse(&[entry.to_owned()]).unwrap();
        let client = fixture.client.clone().with_allowed_hosts(allowed);
        let answer = client.status(&fixture.group, &fixture.site).await;
        assert_eq!(answer.is_ok(), answers, "{entry}: {answer:?}");
        assert!(answers || answer.unwrap_err().to_string().contains("mysql.allowed-hosts"));
    }
}

/// The old certificate stays in use while the new one's key is missing or mismatched, and the new pair is loaded once
/// it is complete.
/// spec: X-TLS-01
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_replacement_changes_nothing() {
    let fixture = Fixture::begin().await;
    let (half, new) = (fixture.dir.path().join("half"), fixture.dir.path().join("new/sidecar"));
    std::fs::create_dir_all(&half).unwrap();
    std::fs::copy(new.join("tls.crt"), half.join("tls.crt")).unwrap();
    std::fs::copy(new.join("ca.crt"), half.join("ca.crt")).unwrap();
    fixture.at_sidecar.replace(&half);
    assert!(fixture.credentials.reload().is_err());
    fixture.request_status().await.expect("without a key");
    std::fs::copy(fixture.dir.path().join("old/sidecar/tls.key"), half.join("tls.key")).unwrap();
    assert!(fixture.credentials.reload().is_err());
    fixture
        .request_status()
        .await
        .expect("with the key of another certificate");
    std::fs::copy(new.join("tls.key"), half.join("tls.key")).unwrap();
    fixture
        .wait_until("the whole pair is taken over", async || fixture.days_left() == 20)
        .await;
}
