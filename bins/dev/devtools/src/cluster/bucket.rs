//! An S3 server with TLS and static keys, in a namespace that outlives the group's.

use std::path::Path;

use anyhow::Context;
use bloodraven_chaos::environment::docker;
use bloodraven_lab::random_hex;
use bloodraven_server_binaries::files;
use serde_json::{Value, json};

use super::client::Client;

const NAMESPACE: &str = "bloodraven-test-bucket";
const PORT: u16 = 9000;
pub(super) const URL: &str = "s3://backups/orders";
pub(super) const CA_SECRET: &str = "orders-bucket-ca";
// These two names are those of `k8s/examples/backup.yaml`.
const KEY_SECRET: &str = "orders-backup-key";
const CREDENTIALS_SECRET: &str = "orders-bucket";

/// The server, and the Secrets that an administrator keeps outside the cluster.
pub(super) struct Bucket {
    client: Client,
    pub(super) endpoint: String,
    secrets: [Value; 3],
}

impl Bucket {
    /// Starts the server, and generates an encryption key with the Bloodraven image.
    pub(super) fn start(client: &Client, server_image: &str, bloodraven_image: &str) -> anyhow::Result<Self> {
        let mut client = client.clone();
        NAMESPACE.clone_into(&mut client.namespace);
        let (host, user, password) = (format!("s3.{NAMESPACE}.svc"), random_hex(10)?, random_hex(16)?);
        let tls = rcgen::generate_simple_self_signed([host.clone()])?;
        let files = json!({ "certificate": tls.cert.pem(), "key": tls.signing_key.serialize_pem() });
        client.kubectl(&["create", "namespace", NAMESPACE])?;
        client.kubectl(&["create", "serviceaccount", "s3"])?;
        client.send(&["create"], &secret("tls", "Opaque", &files))?;
        client.send(&["create"], &server_pod(server_image, &user, &password))?;
        client.kubectl(&["expose", "pod", "s3", &format!("--port={PORT}")])?;
        client.kubectl(&["wait", "--for=condition=Ready", "pod/s3", "--timeout=3m"])?;

        let run = ["run", "--rm", "--pull=never", "--network=none", bloodraven_image];
        let key = docker(run.into_iter().chain(["bloodraven-backup", "keygen"]))?;
        let credentials = json!({ "AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password });
        Ok(Self {
            client,
            endpoint: format!("https://{host}:{PORT}"),
            // The logs are searched for every word of an opaque Secret, so those have nothing public.
            secrets: [
                secret(KEY_SECRET, "Opaque", &json!({ "key": key.lines().last() })),
                secret(CREDENTIALS_SECRET, "Opaque", &credentials),
                secret(CA_SECRET, "ca", &json!({ "ca.crt": tls.cert.pem() })),
            ],
        })
    }

    /// Creates the Secrets in the client's namespace, and returns the chart's values that use them.
    pub(super) fn grant_access(&self, client: &Client) -> anyhow::Result<String> {
        for secret in &self.secrets {
            client.send(&["create"], secret)?;
        }
        Ok(format!(
            "backup.url={URL},backup.endpoint={},backup.keySecret={KEY_SECRET},\
             backup.credentialsSecret={CREDENTIALS_SECRET},backup.caSecret={CA_SECRET}",
            self.endpoint
        ))
    }

    /// Writes the files from which the manual creates its Secrets. Returns the values that differ from a provider's bucket.
    pub(super) fn write_files(&self, client: &Client, directory: &Path) -> anyhow::Result<String> {
        let [key, credentials, ca] = &self.secrets;
        client.send(&["create"], ca)?;
        let key = key.pointer("/stringData/key").and_then(Value::as_str);
        files::write_private(&directory.join("generated.key"), key.context("no key")?.as_bytes())?;
        let variables = credentials
            .get("stringData")
            .and_then(Value::as_object)
            .into_iter()
            .flatten();
        let lines = variables.flat_map(|(name, value)| [name, "=", value.as_str().unwrap_or_default(), "\n"]);
        files::write_private(&directory.join("bucket.env"), String::from_iter(lines).as_bytes())?;
        Ok(format!("backup.endpoint={},backup.caSecret={CA_SECRET}", self.endpoint))
    }

    pub(super) fn remove(self) -> anyhow::Result<()> {
        self.client.kubectl(&["delete", "namespace", NAMESPACE]).map(drop)
    }
}

fn secret(name: &str, kind: &str, data: &Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "type": kind, "stringData": data })
}

fn server_pod(image: &str, user: &str, password: &str) -> Value {
    let environment = [
        ("HOME", "/tmp"),
        ("MINIO_ROOT_USER", user),
        ("MINIO_ROOT_PASSWORD", password),
        // As in the lab: no contact with the vendor, no console, and small buffers.
        ("MINIO_UPDATE", "off"),
        ("MINIO_CALLHOME_ENABLE", "off"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_CI_CD", "on"),
    ];
    // MinIO would fail to create `CAs` in a read-only volume.
    let files = [
        ("certificate", "public.crt"),
        ("certificate", "CAs/own.crt"),
        ("key", "private.key"),
    ];
    let files = files.map(|(key, path)| json!({ "key": key, "path": path }));
    let container = json!({
        "name": "s3",
        "image": image,
        "imagePullPolicy": "Never",
        "command": ["minio", "server", "--quiet", "--certs-dir=/tls", format!("--address=:{PORT}"), "/data"],
        "env": environment.map(|(name, value)| json!({ "name": name, "value": value })),
        "readinessProbe": { "tcpSocket": { "port": PORT }, "periodSeconds": 2 },
        "resources": { "requests": { "cpu": "50m" } },
        "volumeMounts": [
            { "name": "tls", "mountPath": "/tls" },
            { "name": "data", "mountPath": "/data" },
            // The kubelet creates this directory, which MinIO treats as a bucket.
            { "name": "data", "mountPath": "/bucket", "subPath": "backups" },
        ],
    });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "s3", "labels": { "app": "s3" } },
        "spec": {
            // The default one may not exist yet.
            "serviceAccountName": "s3",
            "containers": [container],
            "volumes": [{ "name": "data", "emptyDir": {} }, { "name": "tls", "secret": { "secretName": "tls", "items": files } }],
        },
    })
}
