//! Cache servers (Valkey, Dragonfly or the Dragonfly stand-in), one per site. The first is the primary.

use std::path::Path;
use std::path::PathBuf;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::LabError;
use crate::files;
use crate::install::{ExtractedTree, Part};
use crate::options::{CacheImplementation, LabOptions, SiteOptions};
use crate::ports::PortPlan;
use crate::process::{ProcessName, ProcessSpec};
use crate::state::{Account, ValkeyNode};

/// Valkey's configuration file.
const CONFIG: &str = "valkey.conf";
/// The stand-in's binary, which is built with the workspace.
const STAND_IN: &str = "bloodraven-dragonfly-stand-in";
/// Environment variable with the directory of the binaries.
const PROGRAMS_VARIABLE: &str = "BLOODRAVEN_PROGRAMS";

/// Plans a site's cache server, which replicates from `primary` if one is given.
pub(crate) fn plan(
    lab_dir: &Path,
    site: &SiteOptions,
    primary: Option<&ValkeyNode>,
    options: &LabOptions,
    account: &Account,
    ports: &mut PortPlan,
) -> Result<(ValkeyNode, ProcessSpec), LabError> {
    let name = ProcessName::valkey(&site.name);
    let dir = lab_dir.join(name.to_string());
    let node = ValkeyNode {
        site: site.name.clone(),
        host: site.host,
        port: ports.take(&name.to_string(), site.host)?,
        log: dir.join("valkey.log"),
    };
    let (program, args) = match &options.cache {
        CacheImplementation::Valkey => valkey(&dir)?,
        CacheImplementation::StandIn => (stand_in()?, dragonfly(&node, &dir, primary, account)),
        CacheImplementation::Dragonfly(program) => {
            let mut args = dragonfly(&node, &dir, primary, account);
            // By default Dragonfly checks online for updates and uses all of the machine's cores and memory.
            let own = ["--version_check=false", "--proactor_threads=1", "--maxmemory=256mb"];
            args.extend(own.map(str::to_owned));
            (program.clone(), args)
        }
    };
    files::create_private_dir(&dir).map_err(|source| LabError::io("create", &dir, source))?;
    if options.cache == CacheImplementation::Valkey {
        files::write_private(
            &dir.join(CONFIG),
            valkey_config(&node, &dir, primary, account).as_bytes(),
        )?;
    }
    let spec = ProcessSpec {
        name,
        program,
        args,
        log: node.log.clone(),
        ports: [("valkey".to_owned(), node.address())].into(),
        stale_files: Vec::new(),
        dir,
    };
    Ok((node, spec))
}

/// Valkey's binary and arguments.
fn valkey(dir: &Path) -> Result<(PathBuf, Vec<String>), LabError> {
    let mut command = ExtractedTree::of(Part::Valkey)?
        .command("usr/bin/valkey-server")?
        .into_iter();
    let program = PathBuf::from(command.next().unwrap_or_default());
    Ok((
        program,
        command.chain([dir.join(CONFIG).display().to_string()]).collect(),
    ))
}

fn valkey_config(node: &ValkeyNode, dir: &Path, primary: Option<&ValkeyNode>, account: &Account) -> String {
    let follow = primary
        .map(|primary| format!("replicaof {} {}\n", primary.host, primary.port))
        .unwrap_or_default();
    let password = &account.password;
    format!(
        "bind {host}\nport {port}\ndir {dir}\nlogfile {log}\ndaemonize no\nsave \"\"\nappendonly no\nprotected-mode no\n\
         requirepass {password}\nprimaryauth {password}\nrepl-diskless-sync-delay 0\n{follow}",
        host = node.host,
        port = node.port,
        dir = dir.display(),
        log = node.log.display(),
    )
}

/// Arguments for Dragonfly and its stand-in. With these, a replica keeps its data when its primary restarts empty.
fn dragonfly(node: &ValkeyNode, dir: &Path, primary: Option<&ValkeyNode>, account: &Account) -> Vec<String> {
    let password = &account.password;
    let mut args = vec![
        format!("--bind={}", node.host),
        format!("--port={}", node.port),
        format!("--requirepass={password}"),
        format!("--masterauth={password}"),
        format!("--dir={}", dir.display()),
        "--dbfilename=dump".to_owned(),
        "--break_replication_on_master_restart=true".to_owned(),
    ];
    args.extend(primary.map(|primary| format!("--replicaof={}:{}", primary.host, primary.port)));
    args
}

/// Finds the stand-in in `BLOODRAVEN_PROGRAMS`, next to the current executable, or in cargo's target directory.
fn stand_in() -> Result<PathBuf, LabError> {
    let named = std::env::var_os(PROGRAMS_VARIABLE).map(PathBuf::from);
    let own = std::env::current_exe().ok();
    let beside = own.and_then(|path| path.parent().map(Path::to_owned));
    let package = std::env::var_os("CARGO_MANIFEST_DIR")
        .map(PathBuf::from)
        .unwrap_or_default();
    let checkout = package.ancestors().find(|folder| folder.join("Cargo.lock").is_file());
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.or_else(|| checkout.map(|checkout| checkout.join("target")));
    let folders = named
        .into_iter()
        .chain(beside)
        .chain(target.map(|target| target.join("debug")));
    let programs: Vec<PathBuf> = folders.map(|folder| folder.join(STAND_IN)).collect();
    let found = programs.iter().find(|program| program.is_file()).cloned();
    found.ok_or_else(|| LabError::Option {
        option: "cache",
        reason: format!("{STAND_IN} is not built: cargo build -p bloodraven-lab --bins (looked for {programs:?})"),
    })
}

/// Whether the server responds to commands.
pub(crate) async fn is_ready(node: &ValkeyNode, account: &Account) -> bool {
    let ask = async {
        let mut stream = TcpStream::connect(node.address()).await?;
        stream
            .write_all(format!("AUTH {}\r\nPING\r\n", account.password).as_bytes())
            .await?;
        let mut answer = [0_u8; b"+OK\r\n+PONG\r\n".len()];
        stream.read_exact(&mut answer).await?;
        Ok::<bool, std::io::Error>(answer == *b"+OK\r\n+PONG\r\n")
    };
    tokio::time::timeout(std::time::Duration::from_secs(1), ask)
        .await
        .is_ok_and(|result| result.unwrap_or(false))
}
