//! The sets of binaries to build, and their initial build times.

use bloodraven_tasks::DEMO_BINARIES;

/// The binary that runs the lab and everything that uses it.
pub(crate) const DEVTOOLS: &str = "bloodraven-devtools";

/// The binaries in the container image.
pub(crate) const IMAGE_PROGRAMS: [&str; 12] = [
    "bloodraven-admission",
    "bloodraven-status-writer",
    "bloodraven-fencer",
    "bloodraven-lag-watcher",
    "bloodraven-promoter",
    "bloodraven-dragonfly-promoter",
    "bloodraven-topology-manager",
    "bloodraven-publisher",
    "bloodraven-sidecar",
    "bloodraven-ledger",
    "bloodraven-compose",
    "kubectl-bloodraven",
];

/// The administrator's binaries: the kubectl plugin and its MySQL helper.
pub(crate) const PLUGIN_PROGRAMS: [&str; 2] = ["kubectl-bloodraven", "kubectl-bloodraven-mysql"];

/// The target of static builds. Passing it explicitly keeps build scripts and proc macros dynamically linked.
pub(crate) const TARGET: &str = if cfg!(target_arch = "aarch64") {
    "aarch64-unknown-linux-gnu"
} else {
    "x86_64-unknown-linux-gnu"
};

/// A set of binaries that are built together.
///
/// Selecting with `--bin` resolves features for the whole workspace, so that the next selection does not rebuild
/// dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Build {
    /// None.
    Nothing,
    /// The generator. It is built as a separate package, because the workspace's features would pull in client
    /// libraries that it does not need.
    Generator,
    /// The ledger, which verifies acknowledged writes.
    Ledger,
    /// The simulator, optimised.
    Simulator,
    /// The simulator in the test profile: a few hundred runs take less time than an optimised build.
    TestSimulator,
    /// The devtools binary.
    Devtools,
    /// The devtools binary and the demo's binaries.
    Demonstration,
    /// The image's binaries, statically linked.
    Image,
    /// The administrator's binaries, statically linked.
    Plugin,
    /// The image's binaries in the test profile.
    DevImage,
    /// Every binary that tests start. The simulator is excluded: it takes as long to build as half of the others.
    Everything,
}

impl Build {
    /// The arguments of `cargo build`.
    pub(super) fn selection(self) -> Vec<&'static str> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Generator => vec!["--package", self.program()],
            Self::Simulator => vec!["--profile", "simulation", "--package", "bloodraven-sim"],
            Self::Ledger | Self::Devtools | Self::TestSimulator => vec!["--bin", self.program()],
            Self::Demonstration => {
                let programs = DEMO_BINARIES.iter().chain([&DEVTOOLS]);
                programs.flat_map(|name| ["--bin", name]).collect()
            }
            Self::DevImage => IMAGE_PROGRAMS.iter().flat_map(|name| ["--bin", name]).collect(),
            Self::Image => with_explicit_target(&IMAGE_PROGRAMS),
            Self::Plugin => with_explicit_target(&PLUGIN_PROGRAMS),
            Self::Everything => vec!["--workspace", "--exclude", "bloodraven-sim", "--bins"],
        }
    }

    /// Whether the binaries are statically linked, to run on other machines.
    pub(super) const fn is_static(self) -> bool {
        matches!(self, Self::Image | Self::Plugin)
    }

    /// The binary whose presence shows that this set has been built before.
    pub(crate) const fn program(self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::Generator => "bloodraven-generator",
            Self::Ledger => "bloodraven-ledger",
            Self::Simulator | Self::TestSimulator => "bloodraven-simulate",
            Self::Image | Self::DevImage => "bloodraven-compose",
            Self::Plugin => PLUGIN_PROGRAMS[0],
            Self::Devtools | Self::Demonstration | Self::Everything => DEVTOOLS,
        }
    }

    /// The CPU time of the first build, in seconds.
    pub(super) const fn seconds(self) -> f64 {
        match self {
            Self::Nothing => 0.0,
            Self::Generator => 70.0,
            Self::Ledger => 120.0,
            Self::Simulator => 150.0,
            Self::TestSimulator => 300.0,
            Self::Devtools => 750.0,
            Self::Demonstration => 1000.0,
            Self::Everything | Self::DevImage => 1050.0,
            Self::Plugin => 500.0,
            Self::Image => 1000.0,
        }
    }
}

/// Selects binaries with an explicit `--target`, so that their link flags do not apply to build scripts.
fn with_explicit_target(programs: &'static [&'static str]) -> Vec<&'static str> {
    let programs = programs.iter().flat_map(|name| ["--bin", *name]);
    ["--target", TARGET].into_iter().chain(programs).collect()
}

#[cfg(test)]
mod tests {
    use bloodraven_server_binaries::SYSTEM_PACKAGES;

    /// The CI run and the quick start install exactly the packages that the build and the lab need.
    #[test]
    fn the_packages_are_the_same_everywhere() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
        let list = SYSTEM_PACKAGES.join(" ");
        for file in [".ci/run", "k8s/docs/quick-start.md"] {
            let text = std::fs::read_to_string(format!("{root}/{file}")).unwrap();
            assert!(text.contains(&list), "{file} does not have the line {list:?}");
        }
    }
}
