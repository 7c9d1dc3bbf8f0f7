//! The sets of binaries to build.

use std::collections::BTreeSet;

use bloodraven_tasks::DEMO_BINARIES;

use crate::platform::Platform;

/// The binary that runs the lab and everything that uses it.
pub(crate) const DEVTOOLS: &str = "bloodraven-devtools";
const ARCHIVER: &str = "bloodraven-backup";

/// The binaries in the production image.
pub(crate) const IMAGE_PROGRAMS: [&str; DEMO_BINARIES.len()] = DEMO_BINARIES;

/// The binaries in the tools image, which the compose file and the chaos suite run.
pub(crate) const TOOL_PROGRAMS: [&str; 2] = ["bloodraven-ledger", "bloodraven-compose"];

/// The binaries in the plugin's archive.
pub(crate) const PLUGIN_PROGRAMS: [&str; 1] = ["kubectl-bloodraven"];

/// A set of binaries that are built together.
///
/// Selecting with `--bin` resolves features for the whole workspace, so that the next selection does not rebuild
/// dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Build {
    /// None.
    Nothing,
    /// The generator.
    Generator,
    /// The ledger, which verifies acknowledged writes.
    Ledger,
    /// The simulator, optimised.
    Simulator,
    /// The devtools binary.
    Devtools,
    /// The devtools binary and the kubectl plugin.
    ClusterTest,
    /// The devtools binary and the demo's binaries, except the archiver, whose dependencies take long to build.
    Demonstration,
    /// The same with the archiver.
    DemonstrationWithBackup,
    /// Both images' binaries, statically linked.
    Image,
    /// The kubectl plugin, statically linked.
    Plugin,
    /// Both images' binaries in the test profile.
    DevImage,
    /// The binaries that are released for this platform, statically linked.
    Release,
    /// The same binaries, dynamically linked, for tests.
    DevRelease,
    /// Every binary that tests start. The simulator is excluded: it takes as long to build as half of the others.
    Everything,
}

impl Build {
    /// The arguments of `cargo build`.
    pub(super) fn selection(self) -> Vec<&'static str> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Simulator => vec!["--profile", "simulation", "--package", "bloodraven-sim"],
            Self::Generator | Self::Ledger | Self::Devtools => vec!["--bin", self.program()],
            Self::ClusterTest => self.select_binaries(&[&[DEVTOOLS], &PLUGIN_PROGRAMS]),
            Self::Demonstration => {
                let programs = DEMO_BINARIES.iter().chain([&DEVTOOLS]);
                programs
                    .filter(|name| **name != ARCHIVER)
                    .flat_map(|name| ["--bin", name])
                    .collect()
            }
            Self::DemonstrationWithBackup => self.select_binaries(&[&DEMO_BINARIES, &[DEVTOOLS]]),
            Self::Image | Self::DevImage => self.select_binaries(&[&IMAGE_PROGRAMS, &TOOL_PROGRAMS]),
            Self::Release | Self::DevRelease if Platform::HOST.is_linux() => self.select_binaries(&[&IMAGE_PROGRAMS]),
            Self::Plugin | Self::Release | Self::DevRelease => self.select_binaries(&[&PLUGIN_PROGRAMS]),
            Self::Everything => vec!["--workspace", "--exclude", "bloodraven-sim", "--bins"],
        }
    }

    fn select_binaries(self, lists: &[&[&'static str]]) -> Vec<&'static str> {
        let names: BTreeSet<&str> = lists.concat().into_iter().collect();
        // An explicit target keeps the link flags away from build scripts and proc macros, which must stay dynamic.
        let target = self.is_static().then_some(["--target", Platform::HOST.target()]);
        let binaries = names.into_iter().map(|name| ["--bin", name]);
        target.into_iter().chain(binaries).flatten().collect()
    }

    /// Whether the binaries are statically linked, to run on other machines.
    pub(super) const fn is_static(self) -> bool {
        matches!(self, Self::Image | Self::Plugin | Self::Release)
    }

    /// The binary whose presence shows that this set has been built before.
    pub(crate) const fn program(self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::Generator => "bloodraven-generator",
            Self::DemonstrationWithBackup => ARCHIVER,
            Self::Ledger => "bloodraven-ledger",
            Self::Simulator => "bloodraven-simulate",
            Self::Image | Self::DevImage => "bloodraven-compose",
            Self::Plugin | Self::Release | Self::DevRelease => PLUGIN_PROGRAMS[0],
            Self::Devtools | Self::ClusterTest | Self::Demonstration | Self::Everything => DEVTOOLS,
        }
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_server_binaries::SYSTEM_PACKAGES;

    /// The CI run and the quick start install exactly the packages that the build and the lab need.
    #[test]
    fn the_packages_are_the_same_everywhere() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
        let list = SYSTEM_PACKAGES.join(" ");
        for file in [".ci/setup.sh", "k8s/docs/1-start/quick-start.md"] {
            let text = std::fs::read_to_string(format!("{root}/{file}")).unwrap();
            assert!(text.contains(&list), "{file} does not have the line {list:?}");
        }
    }
}
