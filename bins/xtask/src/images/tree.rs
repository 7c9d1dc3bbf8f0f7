//! The files of the image: programs, certificates, users, bill of materials.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_install::{files, run};
use bloodraven_xtask::Workspace;
use bloodraven_xtask::cli::ImageProfile;

use super::sbom;
use crate::prepare::IMAGE_PROGRAMS as PROGRAMS;

/// The authorities that this machine trusts, where Debian and the official Rust image keep them.
const AUTHORITIES: &str = "etc/ssl/certs/ca-certificates.crt";
/// Users by name. 65532 is who runs the programs.
const USERS: &str = "root:x:0:0:root:/:/\nnonroot:x:65532:65532:nonroot:/:/\n";
const GROUPS: &str = "root:x:0:\nnonroot:x:65532:\n";
/// Folders that every user may write to, for a volume or a memory file system.
const SHARED: [&str; 3] = ["tmp", "var/lib/bloodraven", "ledger"];

/// Puts everything under `root`.
pub(super) fn fill(workspace: &Workspace, programs: &Path, profile: ImageProfile, root: &Path) -> anyhow::Result<()> {
    let folder = root.join("usr/bin");
    files::create_dir(&folder)?;
    for name in PROGRAMS {
        let (from, to) = (programs.join(name), folder.join(name));
        match profile {
            ImageProfile::Release => copy(&from, &to)?,
            // Symbols and debug information are three quarters of such a program.
            ImageProfile::Dev => {
                run(
                    "images",
                    Command::new("strip").arg("--strip-all").arg("-o").arg(&to).arg(&from),
                )
                .map(drop)?;
            }
        }
        set_mode(&to, 0o755)?;
    }
    if profile == ImageProfile::Dev {
        let built = PROGRAMS.map(|name| programs.join(name));
        copy_libraries(&built, root)?;
    }
    copy(&Path::new("/").join(AUTHORITIES), &root.join(AUTHORITIES))?;
    write(&root.join("etc/passwd"), USERS)?;
    write(&root.join("etc/group"), GROUPS)?;
    write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    write(
        &root.join("usr/share/bloodraven/sbom.cdx.json"),
        &sbom::of(&workspace.metadata()?)?,
    )?;
    open_to_all(root)?;
    for name in SHARED {
        shared_folder(&root.join(name))?;
    }
    Ok(())
}

/// Gives everything the mode that it has under the usual umask. Under another one the digest would differ, or the image's user find no program.
pub(super) fn open_to_all(root: &Path) -> anyhow::Result<()> {
    run(
        "images",
        Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(root),
    )?;
    Ok(())
}

/// The program that loads the others. Some ask for it and for no library.
const LOADER: &str = if cfg!(target_arch = "aarch64") {
    "/lib/ld-linux-aarch64.so.1"
} else {
    "/lib64/ld-linux-x86-64.so.2"
};

/// Copies the shared libraries that programs ask for, to where their loader looks for them.
pub(super) fn copy_libraries(programs: &[PathBuf], root: &Path) -> anyhow::Result<()> {
    let said = run("images", Command::new("ldd").args(programs))?;
    let mut libraries: Vec<&str> = said.lines().filter_map(library).chain([LOADER]).collect();
    libraries.sort_unstable();
    libraries.dedup();
    for library in libraries {
        copy(Path::new(library), &root.join(library.trim_start_matches('/')))?;
    }
    Ok(())
}

/// The path in a line of `ldd`: `libm.so.6 => /lib/libm.so.6 (0x…)` or `/lib64/ld.so (0x…)`.
fn library(line: &str) -> Option<&str> {
    let (path, _) = line.trim().rsplit_once(" (0x")?;
    let path = path.rsplit_once("=> ").map_or(path, |(_, path)| path);
    path.starts_with('/').then_some(path)
}

/// A folder in which every user may make files, and remove only his own.
pub(super) fn shared_folder(path: &Path) -> anyhow::Result<()> {
    files::create_dir(path)?;
    set_mode(path, 0o1777)
}

pub(super) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if let Some(folder) = to.parent() {
        files::create_dir(folder)?;
    }
    fs::copy(from, to).with_context(|| format!("copying {} to {}", from.display(), to.display()))?;
    Ok(())
}

pub(super) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        files::create_dir(folder)?;
    }
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))?;
    set_mode(path, 0o644)
}

fn set_mode(path: &Path, mode: u32) -> anyhow::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .with_context(|| format!("setting the mode of {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::library;

    /// Libraries are found in what `ldd` says; what the kernel brings is none.
    #[test]
    fn libraries_are_found() {
        assert_eq!(
            library("\tlibm.so.6 => /lib/x/libm.so.6 (0x00007f)"),
            Some("/lib/x/libm.so.6")
        );
        assert_eq!(
            library("\t/lib64/ld-linux-x86-64.so.2 (0x00007f)"),
            Some("/lib64/ld-linux-x86-64.so.2")
        );
        assert_eq!(library("\tlinux-vdso.so.1 (0x00007f)"), None);
        assert_eq!(library("/usr/bin/program:"), None);
        assert_eq!(library("\tstatically linked"), None);
    }
}
