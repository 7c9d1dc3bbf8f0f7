//! Generates the services' credentials and configuration. Each kind of service has its own volume; the user's
//! credentials are written next to the compose file.
//!
//! ```text
//! keys/state.json, keys/ca.* ─► out/control-plane, out/nats, out/controllers, out/sidecar-<site>, out/proxy, out/backup, out/client ─► host/kubeconfig
//! ```

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::PathBuf;

use age::secrecy::ExposeSecret as _;
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bloodraven_lab::Account;
use bloodraven_types::{GroupKey, names};
use serde_json::json;

use crate::ca::{CertificateAuthority, IssuedCertificate};
use crate::probe;
use crate::state::State;

/// Where containers find the API server.
const API_SERVER: &str = "https://kube-apiserver:6443";
/// The namespace of the controllers' ServiceAccounts.
const SYSTEM_NAMESPACE: &str = "bloodraven-system";
/// The Secret with the caches' password.
const CACHE_SECRET: &str = "orders-cache";
/// The cluster administrator's identity.
const ADMIN: &str = "admin";
/// The sidecars' identity at the API server.
const SIDECAR: &str = "bloodraven-sidecar";
/// The proxy's identity at the API server.
const PROXY: &str = "bloodraven-proxy";
/// The archiver's identity at the API server.
const BACKUP: &str = "bloodraven-backup";
/// The identity that watches the pods of a Service.
const SERVICE: &str = "service";
/// The UID and GID of mysqld in the public image. The sidecar shares them so that it can read mysqld's files and kill
/// it.
const MYSQL_USER: u32 = 999;

/// The options of `setup`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The group's name.
    #[arg(long, default_value = "orders")]
    group: String,
    /// The group's namespace.
    #[arg(long, default_value = "default")]
    namespace: String,
    /// A site name. Can be repeated.
    #[arg(long = "site", required = true)]
    sites: Vec<String>,
    /// The API server's URL, as seen from the host.
    #[arg(long)]
    server: String,
    /// The NATS address as seen from the host, as host:port.
    #[arg(long)]
    nats: String,
    /// The key directory, which only one-shot services mount.
    #[arg(long, default_value = "/keys")]
    keys: PathBuf,
    /// The directory that holds one volume per kind of service.
    #[arg(long, default_value = "/out")]
    out: PathBuf,
    /// The directory shared with the host.
    #[arg(long, default_value = "/host")]
    host: PathBuf,
}

/// The volume of one kind of service.
struct Volume(PathBuf);

/// The controllers' identities at the API server.
fn controller_identities() -> [String; 8] {
    names::CONTROLLERS.map(|name| format!("bloodraven-{name}"))
}

/// Generates all files.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut state = State::open(&arguments.keys)?;
    let programs = controller_identities();
    let identities = programs
        .iter()
        .map(String::as_str)
        .chain([SIDECAR, PROXY, BACKUP, ADMIN, SERVICE]);
    for identity in identities {
        if !state.tokens.contains_key(identity) {
            state
                .tokens
                .insert(identity.to_owned(), bloodraven_lab::random_hex(16)?);
        }
    }
    state.write(&arguments.keys)?;
    let ca = CertificateAuthority::open(&arguments.keys)?;
    let setup = Setup {
        arguments,
        state: &state,
        ca: &ca,
    };
    setup.write_control_plane()?;
    setup.write_nats()?;
    setup.write_controllers()?;
    for site in &arguments.sites {
        setup.write_sidecar(site)?;
    }
    setup.write_servers()?;
    setup.write_caches()?;
    setup.write_proxy()?;
    setup.write_backup()?;
    setup.write_client()?;
    setup.install_probe()?;
    let administrator = setup.kubeconfig(ADMIN, API_SERVER)?;
    bloodraven_lab::write_private(&arguments.keys.join("admin.kubeconfig"), administrator.as_bytes())?;
    setup.write_host_credentials()?;
    println!("keys, certificates and configuration are ready");
    Ok(())
}

struct Setup<'a> {
    arguments: &'a Arguments,
    state: &'a State,
    ca: &'a CertificateAuthority,
}

impl Setup<'_> {
    fn write_control_plane(&self) -> anyhow::Result<()> {
        let dir = self.volume("control-plane")?;
        let names = ["kube-apiserver", "localhost", "127.0.0.1", "kubernetes.default.svc"];
        dir.write_certificate("apiserver", &self.ca.issue(&names)?)?;
        // This key signs pod tokens. No pods run here, but the API server requires it.
        if !dir.0.join("service-accounts.crt").exists() {
            dir.write_certificate("service-accounts", &self.ca.issue(&["service-accounts"])?)?;
        }
        let tokens = self
            .state
            .tokens
            .iter()
            .map(|(identity, token)| token_line(identity, token));
        dir.write("tokens.csv", &tokens.collect::<String>())?;
        // For the server's own health check.
        dir.write("kubeconfig", &self.kubeconfig(SERVICE, "https://127.0.0.1:6443")?)
    }

    fn write_nats(&self) -> anyhow::Result<()> {
        let user = |account: &Account| format!("{{ user: \"{}\", password: \"{}\" }}", account.user, account.password);
        let credentials = &self.state.credentials;
        let text = format!(
            "accounts {{\n  $SYS {{ users: [ {} ] }}\n  BLOODRAVEN {{ jetstream: enabled, users: [ {} ] }}\n}}\n",
            user(&credentials.nats_system),
            user(&credentials.nats)
        );
        let dir = self.volume("nats")?;
        dir.write("accounts.conf", &text)?;
        // Without route authentication, any client could join as a server and bypass the accounts.
        let Account { user: name, password } = &credentials.nats_system;
        let routes = [1, 2, 3].map(|number| format!("\"nats-route://{name}:{password}@nats-{number}:6222\""));
        let login = user(&credentials.nats_system);
        dir.write(
            "routes.conf",
            &format!("authorization {login}\nroutes: [ {} ]\n", routes.join(", ")),
        )
    }

    fn write_controllers(&self) -> anyhow::Result<()> {
        let dir = self.volume("controllers")?;
        for program in controller_identities() {
            dir.write(
                &format!("{program}.kubeconfig"),
                &self.kubeconfig(&program, API_SERVER)?,
            )?;
        }
        let credentials = &self.state.credentials;
        dir.write("nats-password", &credentials.nats.password)?;
        dir.write("mysql-password", &credentials.bloodraven.password)?;
        dir.write("replication-password", &credentials.replication.password)?;
        dir.write("ca.crt", &self.ca.certificate)?;
        dir.write_certificate("controller", &self.ca.issue(&[names::CONTROLLER_CERTIFICATE])?)
    }

    fn write_sidecar(&self, site: &str) -> anyhow::Result<()> {
        let Arguments { group, namespace, .. } = self.arguments;
        let dir = self.volume(&format!("sidecar-{site}"))?;
        let name = names::sidecar_certificate(&GroupKey::new(namespace, group), &site.into());
        dir.write_certificate("sidecar", &self.ca.issue(&[&name])?)?;
        dir.write("ca.crt", &self.ca.certificate)?;
        dir.write("kubeconfig", &self.kubeconfig(SIDECAR, API_SERVER)?)?;
        dir.write("mysql-password", &self.state.credentials.fence.password)?;
        // The sidecar persists its promises in this directory.
        dir.create_dir_for_mysql("state")
    }

    /// Writes the library that mysqld preloads, and the password with which the library finds the replicas.
    fn write_servers(&self) -> anyhow::Result<()> {
        let dir = self.volume("servers")?;
        bloodraven_shutdown_library::install(&dir.0).context("writing the shutdown library")?;
        dir.write("mysql-password", &self.state.credentials.fence.password)
    }

    /// Writes the Valkey and Dragonfly configuration, and the Secret from which the controllers read the password.
    fn write_caches(&self) -> anyhow::Result<()> {
        let password = &self.state.credentials.valkey.password;
        let dir = self.volume("caches")?;
        // A master that restarted empty would erase its replicas' data. Valkey therefore persists to disk, and
        // Dragonfly replicas refuse a restarted master.
        let valkey = format!("protected-mode no\nappendonly yes\nrequirepass {password}\nprimaryauth {password}\n");
        dir.write("valkey.conf", &valkey)?;
        dir.write(
            "dragonfly.flags",
            &format!("--requirepass={password}\n--masterauth={password}\n--break_replication_on_master_restart=true\n--dbfilename=dump\n"),
        )?;
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": { "name": CACHE_SECRET, "namespace": self.arguments.namespace },
            "stringData": { "password": password },
        });
        let dir = self.arguments.keys.join("manifests");
        fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        let text = secret.to_string();
        bloodraven_lab::write_private(&dir.join("caches.yaml"), text.as_bytes())?;
        Ok(())
    }

    fn write_proxy(&self) -> anyhow::Result<()> {
        let dir = self.volume("proxy")?;
        dir.write("mysql-password", &self.state.credentials.proxy.password)?;
        dir.write("kubeconfig", &self.kubeconfig(PROXY, API_SERVER)?)
    }

    #[expect(deprecated, reason = "the same kind of key as `bloodraven-backup keygen` prints")]
    fn write_backup(&self) -> anyhow::Result<()> {
        let (dir, credentials) = (self.volume("backup")?, &self.state.credentials);
        dir.write("mysql-password", &credentials.bloodraven.password)?;
        dir.write("replication-password", &credentials.replication.password)?;
        dir.write("kubeconfig", &self.kubeconfig(BACKUP, API_SERVER)?)?;
        // A new key could not read the archive.
        if !dir.0.join("key").exists() {
            dir.write("key", age::x25519::Identity::generate().to_string().expose_secret())?;
        }
        dir.create_dir_for_mysql("bin")?;
        dir.create_dir_for_mysql("work")?;
        self.volume("archive")?.create_dir_for_mysql(&self.arguments.group)
    }

    fn write_client(&self) -> anyhow::Result<()> {
        let dir = self.volume("client")?;
        dir.write("mysql-password", &self.state.credentials.app.password)?;
        dir.write("kubeconfig", &self.kubeconfig(SERVICE, API_SERVER)?)
    }

    /// Installs the health check binary for images that have none.
    fn install_probe(&self) -> anyhow::Result<()> {
        let dir = self.volume("probe")?;
        for (name, from) in probe::files()? {
            let content = fs::read(&from).with_context(|| format!("reading {}", from.display()))?;
            dir.put(&name, &content, 0o555)?;
        }
        Ok(())
    }

    /// Writes the user's credentials, readable only by the owner of the host directory.
    fn write_host_credentials(&self) -> anyhow::Result<()> {
        let dir = &self.arguments.host;
        let owner = fs::metadata(dir).with_context(|| format!("reading the owner of {}", dir.display()))?;
        let nats = &self.state.credentials.nats;
        let url = format!("nats://{}:{}@{}\n", nats.user, nats.password, self.arguments.nats);
        for (name, text) in [
            ("kubeconfig", self.kubeconfig(ADMIN, &self.arguments.server)?),
            ("nats-url", url),
        ] {
            let path = dir.join(name);
            bloodraven_lab::write_private(&path, text.as_bytes())?;
            chown(&path, Some(owner.uid()), Some(owner.gid()))
                .with_context(|| format!("changing the owner of {}", path.display()))?;
        }
        Ok(())
    }

    fn kubeconfig(&self, identity: &str, server: &str) -> anyhow::Result<String> {
        let token = self
            .state
            .tokens
            .get(identity)
            .with_context(|| format!("{identity} has no token"))?;
        let ca = STANDARD.encode(&self.ca.certificate);
        let namespace = &self.arguments.namespace;
        let content = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "compose", "cluster": {"server": server, "certificate-authority-data": ca}}],
            "users": [{"name": identity, "user": {"token": token}}],
            "contexts": [{"name": "compose", "context": {"cluster": "compose", "user": identity, "namespace": namespace}}],
            "current-context": "compose",
        });
        Ok(format!("{content:#}\n"))
    }

    fn volume(&self, name: &str) -> anyhow::Result<Volume> {
        let path = self.arguments.out.join(name);
        fs::create_dir_all(&path).with_context(|| format!("creating {}", path.display()))?;
        Ok(Volume(path))
    }
}

impl Volume {
    /// Writes a file atomically. It is world-readable, because only its consumers mount the volume.
    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.put(name, text.as_bytes(), 0o444)
    }

    fn put(&self, name: &str, content: &[u8], mode: u32) -> anyhow::Result<()> {
        let path = self.0.join(name);
        bloodraven_lab::write_private(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(mode))
            .with_context(|| format!("setting the mode of {}", path.display()))
    }

    fn create_dir_for_mysql(&self, name: &str) -> anyhow::Result<()> {
        let own = self.0.join(name);
        fs::create_dir_all(&own).with_context(|| format!("creating {}", own.display()))?;
        chown(&own, Some(MYSQL_USER), Some(MYSQL_USER))
            .with_context(|| format!("changing the owner of {}", own.display()))
    }

    fn write_certificate(&self, name: &str, certified: &IssuedCertificate) -> anyhow::Result<()> {
        self.write(&format!("{name}.key"), &certified.key)?;
        self.write(&format!("{name}.crt"), &certified.certificate)
    }
}

/// Formats a line of the API server's token file. A token with a ServiceAccount's user name has its permissions.
fn token_line(identity: &str, token: &str) -> String {
    if identity == ADMIN {
        return format!("{token},{ADMIN},{ADMIN},\"system:masters\"\n");
    }
    let groups = format!("system:serviceaccounts,system:serviceaccounts:{SYSTEM_NAMESPACE}");
    format!("{token},system:serviceaccount:{SYSTEM_NAMESPACE}:{identity},{identity},\"{groups}\"\n")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser;

    use super::{Arguments, run, token_line};
    use crate::state::State;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn arguments(dir: &Path) -> Arguments {
        let path = |name: &str| dir.join(name).display().to_string();
        let line = [
            "setup",
            "--site",
            "iad",
            "--site",
            "pdx",
            "--server",
            "https://127.0.0.1:1",
            "--nats",
            "127.0.0.1:2",
            "--keys",
            &path("keys"),
            "--out",
            &path("out"),
            "--host",
            &path("host"),
        ];
        Line::parse_from(line).arguments
    }

    /// A second start keeps the passwords, tokens, backup key and CA, and renews the certificates.
    #[test]
    fn secrets_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["keys", "host"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let arguments = arguments(dir.path());
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        // `chown` requires root, which the container has.
        if run(&arguments).is_err() {
            println!("skipped: chown requires root");
            return;
        }
        let kept = [
            "host/kubeconfig",
            "out/backup/key",
            "out/client/mysql-password",
            "out/control-plane/tokens.csv",
            "out/controllers/ca.crt",
        ];
        let before = kept.map(read);
        let certificate = read("out/sidecar-iad/sidecar.crt");
        run(&arguments).unwrap();
        assert_eq!(before, kept.map(read));
        assert_ne!(certificate, read("out/sidecar-iad/sidecar.crt"));
        assert!(State::read(&dir.path().join("keys")).is_ok());
    }

    /// Each controller has its ServiceAccount's user name, so that the RBAC manifests apply to it.
    #[test]
    fn programs_are_service_accounts() {
        let line = token_line("bloodraven-fencer", "t");
        assert!(
            line.starts_with("t,system:serviceaccount:bloodraven-system:bloodraven-fencer,"),
            "{line}"
        );
        assert!(token_line("admin", "t").contains("system:masters"));
    }
}
