//! The template data directory for MySQL servers, initialised once and cached as an archive.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::run;
use crate::error::InstallError;
use crate::extracted::ExtractedTree;
use crate::files;
use crate::part::Part;

/// The redo log capacity that initialisation needs to avoid stalls.
const INITIAL_REDO_CAPACITY: &str = "64M";

/// Returns the archive of an initialised data directory, creating it once per server version.
///
/// # Errors
/// `NotInstalled`, or the error of the step that failed.
pub fn mysql_template() -> Result<PathBuf, InstallError> {
    mysql_template_of(&ExtractedTree::of(Part::Mysql)?, false)
}

/// Like [`mysql_template`], for this installation. Only a new server takes `lower_case_table_names=1`.
///
/// # Errors
/// The error of the step that failed.
pub fn mysql_template_of(tree: &ExtractedTree, is_lower_case: bool) -> Result<PathBuf, InstallError> {
    let dir = Part::Mysql.dir();
    files::create_dir(&dir)?;
    let version = run("mysql", tree.std_command("usr/sbin/mysqld")?.arg("--version"))?;
    let version = version.split_whitespace().nth(2).unwrap_or("unknown").to_owned();
    let archive = dir.join(format!(
        "template-{version}{}.tar",
        if is_lower_case { "-lower-case" } else { "" }
    ));
    if archive.is_file() {
        return Ok(archive);
    }
    let _lock = files::lock(&dir.join("template.lock"))?;
    if !archive.is_file() {
        // We hold the lock, so any existing files are left over from an interrupted run.
        let scratch = dir.join("template");
        files::remove_all(&scratch)?;
        files::create_dir(&scratch)?;
        let made = make_template(tree, is_lower_case, &scratch, &archive);
        files::remove_all(&scratch)?;
        made?;
    }
    Ok(archive)
}

fn make_template(
    tree: &ExtractedTree,
    is_lower_case: bool,
    scratch: &Path,
    archive: &Path,
) -> Result<(), InstallError> {
    let data = scratch.join("data");
    let config = scratch.join("my.cnf");
    let mut text = mysql_folders(tree);
    text.push_str(&format!("datadir={}\n", data.display()));
    text.push_str("innodb_temp_data_file_path=ibtmp1:12M:autoextend\nperformance_schema=OFF\nmysqlx=OFF\n");
    text.push_str(&format!("loose_innodb_redo_log_capacity={INITIAL_REDO_CAPACITY}\n"));
    text.push_str(&format!("lower_case_table_names={}\n", u8::from(is_lower_case)));
    files::write_private(&config, text.as_bytes())?;
    let mut initialise = tree.std_command("usr/sbin/mysqld")?;
    initialise
        .arg(format!("--defaults-file={}", config.display()))
        .args(["--initialize-insecure", "--skip-log-bin"]);
    run("mysql", &mut initialise)?;
    // Exclude the server UUID, and temporary files that each server recreates.
    let temporary = archive.with_extension("new");
    let mut tar = Command::new("tar");
    tar.args([
        "--exclude=./auto.cnf",
        "--exclude=./ibtmp1",
        "--exclude=./#innodb_redo/*_tmp",
        "--sparse",
        "--create",
    ]);
    run(
        "mysql",
        tar.arg("--directory").arg(&data).arg("--file").arg(&temporary).arg("."),
    )?;
    fs::rename(&temporary, archive).map_err(|source| InstallError::io("rename", &temporary, source))
}

/// Returns the start of a MySQL option file: the server's directories and its user.
#[must_use]
pub fn mysql_folders(tree: &ExtractedTree) -> String {
    // `/proc/self` is owned by the process's effective user.
    let is_root = fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0);
    let user = if is_root { "user=root\n" } else { "" };
    if tree.is_given() {
        let root = tree.path("");
        // A relocated build would otherwise use its compiled-in paths. Releases use `share`, some packages
        // `share/mysql`.
        let share = Some(root.join("share/mysql")).filter(|folder| folder.is_dir());
        let share = share.unwrap_or_else(|| root.join("share"));
        // Before 8.0.27, replicas preserve commit order only if `replica_parallel_type` is set explicitly.
        return format!(
            "[mysqld]\nbasedir={root}\nplugin_dir={root}/lib/plugin\nlc_messages_dir={share}\ncharacter_sets_dir={share}/charsets\n\
             secure_file_priv=NULL\nloose_replica_parallel_type=LOGICAL_CLOCK\n{user}",
            root = root.display(),
            share = share.display()
        );
    }
    let root = tree.path("usr");
    let root = root.display();
    format!(
        "[mysqld]\nbasedir={root}\nplugin_dir={root}/lib/mysql/plugin\nlc_messages_dir={root}/share/mysql\n\
         character_sets_dir={root}/share/mysql/charsets\nsecure_file_priv=NULL\n{user}"
    )
}
