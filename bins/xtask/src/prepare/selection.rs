//! What cargo is told to build, and how long that takes the first time.

use bloodraven_xtask::DEMONSTRATED;

/// Starts the lab and everything on it.
pub(crate) const DEVTOOLS: &str = "bloodraven-devtools";

/// The programs of the container image.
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

/// The programs of an administrator: kubectl's plugin, and what it reaches MySQL servers with.
pub(crate) const PLUGIN_PROGRAMS: [&str; 2] = ["kubectl-bloodraven", "kubectl-bloodraven-mysql"];

/// What the image's programs are built for. It is named, so that what cargo builds for itself keeps its shared libraries.
pub(crate) const TARGET: &str = if cfg!(target_arch = "aarch64") {
    "aarch64-unknown-linux-gnu"
} else {
    "x86_64-unknown-linux-gnu"
};

/// Programs that are built together.
///
/// Those that are selected by `--bin` get the dependencies with the features that the whole workspace asks for, so that none of them is
/// built a second time by the next selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Build {
    /// None.
    Nothing,
    /// What writes and compares generated files. It is built by itself: with the whole workspace's features it would wait for clients
    /// of servers that it has no use for.
    Generator,
    /// The judge of acknowledged writes.
    Ledger,
    /// The simulator, optimised.
    Simulator,
    /// The simulator as the tests are built: a few hundred stories take less than its optimisation does.
    TestSimulator,
    /// What starts the lab.
    Devtools,
    /// That, and the programs of a demonstration.
    Demonstration,
    /// The programs of the container image, without shared libraries.
    Image,
    /// The administrator's programs, without shared libraries.
    Plugin,
    /// The same programs as the tests use them.
    DevImage,
    /// Every program that the tests start. The simulator is none of them, and takes as long as half of the others.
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
                let programs = DEMONSTRATED.iter().chain([&DEVTOOLS]);
                programs.flat_map(|name| ["--bin", name]).collect()
            }
            Self::DevImage => IMAGE_PROGRAMS.iter().flat_map(|name| ["--bin", name]).collect(),
            Self::Image => alone(&IMAGE_PROGRAMS),
            Self::Plugin => alone(&PLUGIN_PROGRAMS),
            Self::Everything => vec!["--workspace", "--exclude", "bloodraven-sim", "--bins"],
        }
    }

    /// Whether the programs go where no library of this machine is.
    pub(super) const fn is_static(self) -> bool {
        matches!(self, Self::Image | Self::Plugin)
    }

    /// The program that is there when all of them were built once.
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

    /// What the first build takes of a processor, in seconds.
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

/// Built for a target of their own, so that build scripts are not linked as the programs are.
fn alone(programs: &'static [&'static str]) -> Vec<&'static str> {
    let programs = programs.iter().flat_map(|name| ["--bin", *name]);
    ["--target", TARGET].into_iter().chain(programs).collect()
}

#[cfg(test)]
mod tests {
    use bloodraven_install::SYSTEM_PACKAGES;

    /// The CI run and the README install exactly the packages that the build and the lab need.
    #[test]
    fn the_packages_are_the_same_everywhere() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let list = SYSTEM_PACKAGES.join(" ");
        for file in [".ci/run", "k8s/docs/quick-start.md"] {
            let text = std::fs::read_to_string(format!("{root}/{file}")).unwrap();
            assert!(text.contains(&list), "{file} does not have the line {list:?}");
        }
    }
}
