//! Installs single files from Debian packages. They use the system's C library, which must be at least as recent as
//! Debian 12's.

use std::path::Path;

use crate::apt::{self, PrivateApt};
use crate::error::InstallError;
use crate::files;
use crate::part::Part;
use crate::progress::Progress;

/// A file in a Debian package.
pub(crate) struct PackageFile {
    pub(crate) part: Part,
    pub(crate) suite: &'static str,
    pub(crate) package: &'static str,
    /// The file's path in the package.
    pub(crate) file: &'static str,
}

/// The NATS release that the bus is tested against.
pub(crate) const NATS: PackageFile = PackageFile {
    part: Part::Nats,
    suite: "sid",
    package: "nats-server",
    file: "usr/sbin/nats-server",
};

/// The multithreaded libfaketime, which gives a process its own wall clock. It is loaded into our binaries, so it comes
/// from a suite whose C library is no newer than that of any build machine.
pub(crate) const FAKETIME: PackageFile = PackageFile {
    part: Part::Faketime,
    suite: "bookworm",
    package: "libfaketime",
    file: if cfg!(target_arch = "aarch64") {
        "usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1"
    } else {
        "usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"
    },
};

/// systemd's name service module, which the official MySQL image has.
pub(crate) const MYHOSTNAME: PackageFile = PackageFile {
    part: Part::Mysql,
    suite: "bookworm",
    package: "libnss-myhostname",
    file: if cfg!(target_arch = "aarch64") {
        "usr/lib/aarch64-linux-gnu/libnss_myhostname.so.2"
    } else {
        "usr/lib/x86_64-linux-gnu/libnss_myhostname.so.2"
    },
};

impl PackageFile {
    /// Downloads the package and moves the file to `target`.
    pub(crate) fn install(&self, target: &Path, progress: &dyn Progress) -> Result<(), InstallError> {
        let scratch = self.part.dir().join("apt");
        progress.step(self.part, &format!("reading the package lists of {}", self.suite));
        let apt = PrivateApt::update(self.part, &scratch, self.suite)?;
        progress.step(self.part, &format!("downloading {}", self.package));
        let root = scratch.join("root");
        for archive in apt.download(&[self.package], &scratch.join("downloads"))? {
            apt::extract(self.part, &archive, &root, &[])?;
        }
        files::replace(&root.join(self.file), target)?;
        files::remove_all(&scratch)
    }
}
