//! The operating systems and CPU architectures that Bloodraven is released for.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Platform {
    LinuxAmd64,
    LinuxArm64,
    DarwinAmd64,
    DarwinArm64,
}

impl Platform {
    pub(crate) const ALL: [Self; 4] = [Self::LinuxAmd64, Self::LinuxArm64, Self::DarwinAmd64, Self::DarwinArm64];

    /// The platform of this machine. Nothing is cross-compiled.
    pub(crate) const HOST: Self = match (cfg!(target_os = "macos"), cfg!(target_arch = "aarch64")) {
        (false, false) => Self::LinuxAmd64,
        (false, true) => Self::LinuxArm64,
        (true, false) => Self::DarwinAmd64,
        (true, true) => Self::DarwinArm64,
    };

    pub(crate) const fn is_linux(self) -> bool {
        matches!(self, Self::LinuxAmd64 | Self::LinuxArm64)
    }

    /// The operating system, as Krew and image registries name it.
    pub(crate) const fn os(self) -> &'static str {
        if self.is_linux() { "linux" } else { "darwin" }
    }

    /// The CPU architecture, as Krew and image registries name it.
    pub(crate) const fn architecture(self) -> &'static str {
        match self {
            Self::LinuxAmd64 | Self::DarwinAmd64 => "amd64",
            Self::LinuxArm64 | Self::DarwinArm64 => "arm64",
        }
    }

    /// The Rust target.
    pub(crate) const fn target(self) -> &'static str {
        match self {
            Self::LinuxAmd64 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm64 => "aarch64-unknown-linux-gnu",
            Self::DarwinAmd64 => "x86_64-apple-darwin",
            Self::DarwinArm64 => "aarch64-apple-darwin",
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.os(), self.architecture())
    }
}
