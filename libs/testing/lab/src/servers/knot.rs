//! The name server. It is authoritative for two zones, one of which accepts updates signed with the lab's key.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::LabError;
use crate::files;
use crate::install::{ExtractedTree, Part, run};
use crate::ports::PortPlan;
use crate::process::{ProcessName, ProcessSpec};
use crate::state::{Account, KnotNode};

/// The zone that accepts updates of address records.
const OPEN_ZONE: &str = "example.com";
/// The zone that rejects all updates.
const CLOSED_ZONE: &str = "example.org";

/// Plans the server and writes its configuration and zones.
pub(crate) fn plan(lab_dir: &Path, key: &Account, ports: &mut PortPlan) -> Result<(KnotNode, ProcessSpec), LabError> {
    let name = ProcessName::Knot;
    let dir = lab_dir.join(name.to_string());
    let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let node = KnotNode {
        host,
        port: ports.take(&name.to_string(), host)?,
        socket: dir.join("knot.sock"),
        log: dir.join("knot.log"),
    };
    files::create_private_dir(&dir).map_err(|source| LabError::io("create", &dir, source))?;
    for zone in [OPEN_ZONE, CLOSED_ZONE] {
        files::write_private(&dir.join(format!("{zone}.zone")), zone_file(zone).as_bytes())?;
    }
    let config = dir.join("knot.conf");
    files::write_private(&config, configuration(&node, &dir, key).as_bytes())?;
    let mut command = ExtractedTree::of(Part::Knot)?.command("usr/sbin/knotd")?.into_iter();
    let spec = ProcessSpec {
        name,
        program: PathBuf::from(command.next().unwrap_or_default()),
        args: command
            .chain(["--config".to_owned(), config.display().to_string()])
            .collect(),
        log: node.log.clone(),
        ports: [("dns".to_owned(), node.address())].into(),
        stale_files: vec![node.socket.clone(), dir.join("knot.pid")],
        dir,
    };
    Ok((node, spec))
}

/// Whether the server answers queries for its zone.
pub(crate) async fn is_ready(node: &KnotNode) -> bool {
    // A query for the SOA record of example.com, with the length prefix that DNS over TCP requires.
    const READINESS_QUERY: &[u8] = b"\0\x1d\0\x01\0\0\0\x01\0\0\0\0\0\0\x07example\x03com\0\0\x06\0\x01";
    const ANSWER_CODE: usize = 5;
    let ask = async {
        let mut stream = TcpStream::connect(node.address()).await?;
        stream.write_all(READINESS_QUERY).await?;
        let mut answer = [0_u8; 14];
        stream.read_exact(&mut answer).await?;
        Ok::<bool, std::io::Error>(answer.get(ANSWER_CODE).is_some_and(|flags| flags & 0x0f == 0))
    };
    tokio::time::timeout(std::time::Duration::from_secs(1), ask)
        .await
        .is_ok_and(|result| result.unwrap_or(false))
}

/// Runs `knotc` against the server.
pub(crate) fn run_knotc(node: &KnotNode, args: &[&str]) -> Result<String, LabError> {
    let mut command = ExtractedTree::of(Part::Knot)?.std_command("usr/sbin/knotc")?;
    command.arg("--socket").arg(&node.socket).args(args);
    Ok(run("knot", &mut command)?)
}

fn configuration(node: &KnotNode, dir: &Path, key: &Account) -> String {
    format!(
        "server:\n    listen: {host}@{port}\n    rundir: \"{dir}\"\n    udp-workers: 1\n    tcp-workers: 2\n    background-workers: 1\n\
         control:\n    listen: \"{socket}\"\n\
         database:\n    storage: \"{dir}\"\n    journal-db-max-size: 16M\n\
         log:\n  - target: stderr\n    any: info\n\
         key:\n  - id: {name}\n    algorithm: hmac-sha256\n    secret: {secret}\n\
         acl:\n  - id: addresses\n    key: {name}\n    action: update\n    update-type: [A, AAAA]\n\
         template:\n  - id: default\n    storage: \"{dir}\"\n    file: \"%s.zone\"\n\
         zone:\n  - domain: {OPEN_ZONE}\n    acl: addresses\n  - domain: {CLOSED_ZONE}\n",
        host = node.host,
        port = node.port,
        dir = dir.display(),
        socket = node.socket.display(),
        name = key.user,
        secret = key.password,
    )
}

fn zone_file(zone: &str) -> String {
    format!(
        "$ORIGIN {zone}.\n$TTL 3600\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\nalias CNAME ns\n"
    )
}
