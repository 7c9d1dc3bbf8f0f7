//! The S3 server, with one bucket and static keys.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use crate::error::LabError;
use crate::install::{s3_server, seaweedfs};
use crate::options::S3Server;
use crate::ports::PortPlan;
use crate::process::{ProcessName, ProcessSpec};
use crate::state::{Account, S3Node};
use crate::{files, http};

pub(crate) fn plan(server: S3Server, lab_dir: &Path, ports: &mut PortPlan) -> Result<(S3Node, ProcessSpec), LabError> {
    let (name, host) = (ProcessName::S3, Ipv4Addr::LOCALHOST.into());
    let dir = lab_dir.join(name.to_string());
    let mut node = S3Node {
        address: SocketAddr::new(host, ports.take(&name.to_string(), host)?),
        bucket: "backups".to_owned(),
        keys: Account {
            user: "bloodraven".to_owned(),
            password: files::random_hex(16)?,
        },
        filer: None,
    };
    let mut spec = ProcessSpec {
        name,
        program: "env".into(),
        args: vec!["--ignore-environment".to_owned(), format!("HOME={}", dir.display())],
        log: dir.join("server.log"),
        ports: [("s3".to_owned(), node.address)].into(),
        stale_files: Vec::new(),
        dir,
    };
    match server {
        S3Server::Minio => plan_minio(&node, &mut spec)?,
        S3Server::Seaweedfs => plan_seaweedfs(&node, &mut spec, ports)?,
    }
    node.filer = spec.ports.get("filer.port").copied();
    Ok((node, spec))
}

fn plan_minio(node: &S3Node, spec: &mut ProcessSpec) -> Result<(), LabError> {
    // MinIO treats each directory as a bucket.
    files::create_dir(&spec.dir.join("data").join(&node.bucket))?;
    let args = [
        &format!("MINIO_ROOT_USER={}", node.keys.user),
        &format!("MINIO_ROOT_PASSWORD={}", node.keys.password),
        // The server must not contact its vendor, or open a console on all interfaces.
        "MINIO_UPDATE=off",
        "MINIO_CALLHOME_ENABLE=off",
        "MINIO_BROWSER=off",
        // Otherwise it allocates buffers in proportion to the machine's memory.
        "MINIO_CI_CD=on",
        &s3_server()?.display().to_string(),
        "server",
        "--quiet",
        &format!("--address={}", node.address),
        "data",
    ];
    spec.args.extend(args.map(str::to_owned));
    Ok(())
}

fn plan_seaweedfs(node: &S3Node, spec: &mut ProcessSpec, ports: &mut PortPlan) -> Result<(), LabError> {
    files::create_dir(&spec.dir.join("data"))?;
    let host = node.address.ip();
    let args = [
        &format!("AWS_ACCESS_KEY_ID={}", node.keys.user),
        &format!("AWS_SECRET_ACCESS_KEY={}", node.keys.password),
        &seaweedfs()?.display().to_string(),
        "-logtostderr",
        "server",
        "-dir=data",
        &format!("-ip={host}"),
        "-master.peers=none",
        "-master.telemetry=false",
        // The default of eight volumes is too few for a bucket beside the server's own metadata.
        "-volume.max=100",
        "-volume.preStopSeconds=0",
        "-filer.localSocket=filer.sock",
        "-s3",
        "-s3.localSocket=s3.sock",
        "-s3.port.iceberg=0",
        &format!("-s3.port={}", node.address.port()),
    ];
    spec.args.extend(args.map(str::to_owned));
    for option in [
        "master.port",
        "master.port.grpc",
        "volume.port",
        "volume.port.grpc",
        "filer.port",
        "filer.port.grpc",
        "s3.port.grpc",
    ] {
        let port = ports.take(option, host)?;
        spec.args.push(format!("-{option}={port}"));
        spec.ports.insert(option.to_owned(), SocketAddr::new(host, port));
    }
    Ok(())
}

pub(crate) async fn is_ready(node: &S3Node) -> bool {
    let Some(filer) = node.filer else {
        return matches!(http::get(node.address, "/minio/health/cluster").await, Some((200, _)));
    };
    // A bucket is a directory of the filer, which only the running server can create.
    matches!(http::get(node.address, "/healthz").await, Some((200, _)))
        && matches!(
            http::post(filer, &format!("/buckets/{}/", node.bucket), "").await,
            Some((201 | 409, _))
        )
}
