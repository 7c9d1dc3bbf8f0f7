//! The image's file system: binaries, CA certificates, users and the SBOM.

use std::path::{Path, PathBuf};
use std::process::Command;

use bloodraven_server_binaries::{files, run};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::ImageProfile;

use super::Image;
use crate::artifact::{Binaries, copy, set_mode, write};
use crate::{metadata, sbom};

/// The system CA bundle, at the path that Debian and the official Rust image use.
const CA_BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";
/// The contents of `/etc/passwd`. The binaries run as 65532.
const USERS: &str = "root:x:0:0:root:/:/\nnonroot:x:65532:65532:nonroot:/:/\n";
const GROUPS: &str = "root:x:0:\nnonroot:x:65532:\n";

/// Writes the image's files under `root`.
pub(super) fn fill(workspace: &Workspace, image: Image, binaries: &Binaries, root: &Path) -> anyhow::Result<()> {
    binaries.install(image.programs, &root.join("usr/bin"))?;
    if binaries.profile == ImageProfile::Dev {
        let built: Vec<PathBuf> = image
            .programs
            .iter()
            .map(|name| binaries.directory.join(name))
            .collect();
        copy_libraries(&built, root)?;
    }
    copy(&Path::new("/").join(CA_BUNDLE), &root.join(CA_BUNDLE))?;
    write(&root.join("etc/passwd"), USERS)?;
    write(&root.join("etc/group"), GROUPS)?;
    write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    write(
        &root.join("usr/share/bloodraven/sbom.cdx.json"),
        &sbom::generate(&metadata::load(workspace)?, sbom::Subject::Image, image.programs)?,
    )?;
    open_to_all(root)?;
    for name in image.mount_points {
        shared_dir(&root.join(name))?;
    }
    Ok(())
}

/// Normalises file modes to the usual umask. Otherwise the digest would depend on the umask, and the image's user might
/// be unable to read the binaries.
pub(super) fn open_to_all(root: &Path) -> anyhow::Result<()> {
    run(
        "images",
        Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(root),
    )?;
    Ok(())
}

/// The dynamic loader. Some binaries need it although they use no shared library.
const LOADER: &str = if cfg!(target_arch = "aarch64") {
    "/lib/ld-linux-aarch64.so.1"
} else {
    "/lib64/ld-linux-x86-64.so.2"
};

/// Copies the shared libraries of `programs` to the paths where the loader searches for them.
pub(super) fn copy_libraries(programs: &[PathBuf], root: &Path) -> anyhow::Result<()> {
    let stdout = run("images", Command::new("ldd").args(programs))?;
    let mut libraries: Vec<&str> = stdout.lines().filter_map(library).chain([LOADER]).collect();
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

/// Creates a world-writable directory with the sticky bit.
pub(super) fn shared_dir(path: &Path) -> anyhow::Result<()> {
    files::create_dir(path)?;
    set_mode(path, 0o1777)
}

#[cfg(test)]
mod tests {
    use super::library;

    /// Library paths are parsed from `ldd` output; the vDSO is ignored.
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
