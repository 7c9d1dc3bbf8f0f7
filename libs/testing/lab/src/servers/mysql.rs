//! MySQL servers: data directory template, configuration file and command line.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::LabError;
use crate::files;
use crate::install::{ExtractedTree, mysql_folders, run};
use crate::options::{LabOptions, SiteOptions};
use crate::ports::PortPlan;
use crate::power;
use crate::process::{ProcessName, ProcessSpec};
use crate::state::{Account, MysqlNode};

/// Maximum length of a Unix socket path.
const SOCKET_PATH_LENGTH: usize = 107;

/// Plans the server of a site: ports, files, identity.
pub(crate) fn plan(
    lab_dir: &Path,
    options: &LabOptions,
    index: usize,
    site: &SiteOptions,
    fence: &Account,
    ports: &mut PortPlan,
) -> Result<(MysqlNode, ProcessSpec), LabError> {
    let name = ProcessName::mysql(&site.name);
    let dir = lab_dir.join(name.to_string());
    let server_id = u32::try_from(index + if options.beside.is_some() { 101 } else { 1 }).unwrap_or(u32::MAX);
    let node = MysqlNode {
        site: site.name.clone(),
        role: site.role,
        host: site.host,
        port: ports.take(&name.to_string(), site.host)?,
        admin_port: ports.take(&format!("{name}-admin"), site.host)?,
        sidecar_port: ports.take(&format!("{name}-sidecar"), site.host)?,
        server_uuid: random_uuid()?,
        server_id,
        socket: dir.join("mysqld.sock"),
        data_dir: if options.power_losses {
            dir.join(power::MOUNT_POINT).join("data")
        } else {
            dir.join("data")
        },
        config_file: dir.join("my.cnf"),
        log: dir.join("mysqld.log"),
    };
    if node.socket.as_os_str().len() > SOCKET_PATH_LENGTH {
        let reason = format!("{} is too long for a Unix socket", node.socket.display());
        return Err(LabError::Option { option: "name", reason });
    }
    let tree = ExtractedTree::of_mysql(options.series)?;
    let mut command = tree.command("usr/sbin/mysqld")?;
    if let Some(script) = &options.mysqld_wrapper {
        command = ["/bin/sh", "-ec", script, "wrapper"].map(str::to_owned).into();
        command.extend([&dir, &node.data_dir, &script_path(lab_dir)].map(|path| path.display().to_string()));
    }
    command.push(format!("--defaults-file={}", node.config_file.display()));
    files::create_private_dir(&dir).map_err(|source| LabError::io("create", &dir, source))?;
    if options.keyrings {
        load_keyring(&tree, &node, &mut command).map_err(|source| LabError::io("set up a keyring in", &dir, source))?;
    }
    let preload = options.shutdown_library.map(|library| preload(library, &dir, fence));
    let mut command = preload.transpose()?.into_iter().flatten().chain(command);
    let (program, args) = (PathBuf::from(command.next().unwrap_or_default()), command.collect());
    let text = format!(
        "{}{}\n",
        configuration(&tree, &node, options),
        options.mysqld_config.join("\n")
    );
    files::write_private(&node.config_file, text.as_bytes())?;
    let listening = [
        ("mysql".to_owned(), node.address()),
        ("admin".to_owned(), node.admin_address()),
    ];
    let spec = ProcessSpec {
        name,
        program,
        args,
        log: node.log.clone(),
        ports: listening.into(),
        // A killed server leaves its lock file behind, and mysqld refuses to start while the PID in it appears alive.
        stale_files: vec![dir.join("mysqld.sock.lock")],
        dir,
    };
    Ok((node, spec))
}

/// The words that make a command load the shutdown library.
fn preload(library: &[u8], dir: &Path, fence: &Account) -> Result<[String; 4], LabError> {
    let password = dir.join("fence-password");
    files::write_private(&password, fence.password.as_bytes())?;
    Ok([
        "env".to_owned(),
        format!("LD_PRELOAD={}", cache_executable("shutdown", library)?.display()),
        format!("BLOODRAVEN_SHUTDOWN_USER={}", fence.user),
        format!("BLOODRAVEN_SHUTDOWN_PASSWORD_FILE={}", password.display()),
    ])
}

/// Keeps a file outside the lab's directory, because tmpfs is often mounted with `noexec`.
fn cache_executable(name: &str, contents: &[u8]) -> Result<PathBuf, LabError> {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(contents);
    let path = files::cache_dir().join(format!("{name}-{hash:016x}"));
    if !path.is_file() {
        let draft = path.with_file_name(files::random_hex(8)?);
        std::fs::write(&draft, contents)
            .and_then(|()| std::fs::set_permissions(&draft, PermissionsExt::from_mode(0o755)))
            .and_then(|()| std::fs::rename(&draft, &path))
            .map_err(|source| LabError::io("write", &path, source))?;
    }
    Ok(path)
}

/// mysqld reads the manifest beside `argv[0]`, and the component its configuration in `plugin_dir`. Each server gets both
/// through links, because the installation is shared.
fn load_keyring(tree: &ExtractedTree, node: &MysqlNode, command: &mut Vec<String>) -> std::io::Result<()> {
    let [link, plugins] = ["mysqld", "plugin"].map(|name| node.config_file.with_file_name(name));
    if let Some(name) = command.iter_mut().find(|word| word.ends_with("/mysqld")) {
        symlink(std::mem::replace(name, link.display().to_string()), &link)?;
    }
    std::fs::write(
        link.with_extension("my"),
        r#"{"components": "file://component_keyring_file"}"#,
    )?;
    std::fs::create_dir(&plugins)?;
    let folders = mysql_folders(tree);
    let installed = folders.lines().find_map(|line| line.strip_prefix("plugin_dir="));
    for entry in std::fs::read_dir(installed.unwrap_or_default())? {
        let entry = entry?;
        symlink(entry.path(), plugins.join(entry.file_name()))?;
    }
    command.push(format!("--plugin-dir={}", plugins.display()));
    let configuration = serde_json::json!({ "path": node.keyring_file(), "read_only": false });
    std::fs::write(plugins.join("component_keyring_file.cnf"), configuration.to_string())
}

/// Writes [`crate::Lab::mysqld_script`].
pub(crate) fn write_script(lab_dir: &Path, options: &LabOptions) -> Result<(), LabError> {
    let tree = ExtractedTree::of_mysql(options.series)?;
    let quote = |word: &str| format!(" '{}'", word.replace('\'', r"'\''"));
    let mut words = Vec::from_iter(tree.command("usr/sbin/mysqld")?.iter().map(|word| quote(word)));
    // As the program itself does, the script looks for a manifest beside the path by which it was started.
    if let [_loader, _flag, name, ..] = words.as_mut_slice() {
        r#" "$0""#.clone_into(name);
    }
    let (command, folders) = (words.concat(), mysql_folders(&tree));
    let options = folders.lines().skip(1);
    let options: String = options.map(|line| quote(&format!("--{line}"))).collect();
    let text = format!("#!/bin/bash\nexec -a \"$0\"{command} \"$1\"{options} \"${{@:2}}\" --bind_address=127.0.0.1\n");
    let script = cache_executable("mysqld", text.as_bytes())?;
    symlink(&script, script_path(lab_dir)).map_err(|source| LabError::io("link to", &script, source))
}

pub(crate) fn script_path(lab_dir: &Path) -> PathBuf {
    lab_dir.join("mysqld")
}

/// Creates a server's data directory from the template and gives it a unique `server_uuid`.
pub(crate) fn unpack_data(node: &MysqlNode, template: &Path) -> Result<(), LabError> {
    files::create_dir(&node.data_dir)?;
    let mut tar = Command::new("tar");
    tar.arg("--directory")
        .arg(&node.data_dir)
        .args(["--extract", "--file"])
        .arg(template);
    run(&format!("mysql-{}", node.site), &mut tar)?;
    let identity = format!("[auto]\nserver-uuid={}\n", node.server_uuid);
    files::write_private(&node.data_dir.join("auto.cnf"), identity.as_bytes())?;
    power::sync_volume(node)
}

/// A server's configuration: GTID replication, read-only at startup, small buffers and full durability.
fn configuration(tree: &ExtractedTree, node: &MysqlNode, options: &LabOptions) -> String {
    let performance_schema = if options.performance_schema { "ON" } else { "OFF" };
    let mut text = mysql_folders(tree);
    let own = [
        format!("datadir={}", node.data_dir.display()),
        format!("socket={}", node.socket.display()),
        format!("pid_file={}", node.socket.with_extension("pid").display()),
        format!("log_error={}", node.log.display()),
        format!("bind_address={}", node.host),
        format!("port={}", node.port),
        format!("admin_address={}", node.host),
        format!("admin_port={}", node.admin_port),
        format!("server_id={}", node.server_id),
        format!("report_host={}", node.host),
        format!("report_port={}", node.port),
        format!("performance_schema={performance_schema}"),
    ];
    text.push_str(&own.join("\n"));
    text.push('\n');
    text.push_str(FIXED_CONFIGURATION);
    text.push_str(if options.unprepared {
        OFFICIAL_IMAGE
    } else {
        "max_binlog_size=64M\n"
    });
    text
}

/// The lines that are the same on every server.
const FIXED_CONFIGURATION: &str = "\
mysqlx=OFF
# As in the chart and in the official image.
skip_name_resolve=ON

# Only a controller makes a server writable; a restart never does.
super_read_only=ON
gtid_mode=ON
enforce_gtid_consistency=ON
binlog_format=ROW
log_bin=binlog
log_replica_updates=ON
binlog_expire_logs_seconds=86400
relay_log_recovery=ON
skip_replica_start=OFF
replica_parallel_workers=4
replica_preserve_commit_order=ON
# Longer than an emergency failover takes to detect the loss of the primary. A receiver thread that is connecting to an
# unreachable host cannot be stopped until the attempt times out.
replica_net_timeout=10
plugin_load_add=semisync_source.so;semisync_replica.so;mysql_clone.so
event_scheduler=ON

# An acknowledged commit is on disk.
sync_binlog=1
innodb_flush_log_at_trx_commit=1

innodb_buffer_pool_size=64M
# Since 8.0.30.
loose_innodb_redo_log_capacity=32M
innodb_log_buffer_size=1M
# During a failover all servers are idle. They would flush dirty pages at full speed and compete for the machine with
# the controllers that have to complete the failover.
innodb_idle_flush_pct=0
innodb_max_dirty_pages_pct_lwm=0
innodb_temp_data_file_path=ibtmp1:12M:autoextend
innodb_buffer_pool_dump_at_shutdown=OFF
innodb_buffer_pool_load_at_startup=OFF
table_open_cache=200
table_definition_cache=400
key_buffer_size=1M
thread_cache_size=16
tmp_table_size=1M
";

/// Overrides `FIXED_CONFIGURATION` with the defaults of the official image, except that TLS is required. The applier
/// settings are the defaults before 8.0.27, which upgraded servers may still have.
const OFFICIAL_IMAGE: &str = "\
super_read_only=OFF
gtid_mode=OFF
enforce_gtid_consistency=OFF
relay_log_recovery=OFF
replica_net_timeout=60
plugin_load=
require_secure_transport=ON
server_id=1
replica_preserve_commit_order=OFF
loose_replica_parallel_type=DATABASE
";

/// A random version 4 UUID in text form.
pub(crate) fn random_uuid() -> Result<String, LabError> {
    let hex = files::random_hex(16)?;
    let part = |range| hex.get(range).unwrap_or_default();
    Ok(format!(
        "{}-{}-4{}-8{}-{}",
        part(0..8),
        part(8..12),
        part(13..16),
        part(17..20),
        part(20..32)
    ))
}

#[cfg(test)]
mod tests {
    use super::random_uuid;

    /// Server UUIDs are unique and in the format that MySQL accepts.
    #[test]
    fn uuids_are_well_formed() {
        let uuid = random_uuid().unwrap();
        assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
        assert_ne!(uuid, random_uuid().unwrap());
    }
}
