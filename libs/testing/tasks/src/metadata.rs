//! The subset of `cargo metadata` output that xtask uses.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

/// The output of `cargo metadata`.
#[derive(Debug, Deserialize)]
pub struct Metadata {
    /// All packages, including third-party ones.
    pub packages: Vec<Package>,
    /// The IDs of the workspace members.
    pub workspace_members: Vec<String>,
    /// The dependency graph, with features resolved.
    pub resolve: Resolve,
}

/// One package.
#[derive(Debug, Deserialize)]
pub struct Package {
    /// Cargo's id.
    pub id: String,
    /// The package's name.
    pub name: String,
    /// The package's version.
    #[serde(default)]
    pub version: String,
    /// The licence, as an SPDX expression or in the legacy syntax.
    #[serde(default)]
    pub license: Option<String>,
    /// The path of `Cargo.toml`.
    pub manifest_path: PathBuf,
    /// The package's libraries, binaries and tests.
    #[serde(default)]
    pub targets: Vec<Target>,
}

/// A build target of a package.
#[derive(Debug, Deserialize)]
pub struct Target {
    /// `lib`, `bin`, `test`, …
    pub kind: Vec<String>,
    /// The target's name.
    pub name: String,
}

/// The resolved graph.
#[derive(Debug, Deserialize)]
pub struct Resolve {
    /// One node per package.
    pub nodes: Vec<Node>,
}

/// One package's dependencies.
#[derive(Debug, Deserialize)]
pub struct Node {
    /// Cargo's id.
    pub id: String,
    /// The direct dependencies.
    pub deps: Vec<Dependency>,
}

/// An edge of the dependency graph.
#[derive(Debug, Deserialize)]
pub struct Dependency {
    /// The ID of the dependency.
    pub pkg: String,
    /// The kinds of the dependency.
    pub dep_kinds: Vec<DependencyKind>,
}

/// A dependency kind.
#[derive(Debug, Deserialize)]
pub struct DependencyKind {
    /// Absent for a normal dependency, else `dev` or `build`.
    pub kind: Option<String>,
}

/// The dependency graph, indexed by package ID.
#[derive(Debug)]
pub struct Graph<'a> {
    packages: BTreeMap<&'a str, &'a Package>,
    nodes: BTreeMap<&'a str, &'a Node>,
    members: Vec<&'a Package>,
}

impl Dependency {
    /// Whether the dependency is part of shipped binaries, that is, not only a dev-dependency.
    pub fn is_shipped(&self) -> bool {
        self.dep_kinds.iter().any(|kind| kind.kind.as_deref() != Some("dev"))
    }
}

impl<'a> Graph<'a> {
    /// Indexes the metadata.
    pub fn new(metadata: &'a Metadata) -> Self {
        let packages: BTreeMap<_, _> = metadata
            .packages
            .iter()
            .map(|package| (package.id.as_str(), package))
            .collect();
        let nodes = metadata
            .resolve
            .nodes
            .iter()
            .map(|node| (node.id.as_str(), node))
            .collect();
        let members = metadata
            .workspace_members
            .iter()
            .filter_map(|id| packages.get(id.as_str()).copied())
            .collect();
        Self {
            packages,
            nodes,
            members,
        }
    }

    /// The workspace members.
    pub fn members(&self) -> &[&'a Package] {
        &self.members
    }

    /// Whether the package is a workspace member.
    pub fn is_member(&self, package: &Package) -> bool {
        self.members.iter().any(|member| member.id == package.id)
    }

    /// Returns the package's direct dependencies.
    pub fn dependencies(&self, package: &Package) -> impl Iterator<Item = (&'a Package, &'a Dependency)> {
        let deps = self
            .nodes
            .get(package.id.as_str())
            .map_or(&[][..], |node| node.deps.as_slice());
        deps.iter()
            .filter_map(|dep| Some((*self.packages.get(dep.pkg.as_str())?, dep)))
    }

    /// Returns the shortest path of shipped dependencies from `start` to a package that `is_goal` accepts, inclusive.
    pub fn path_to(&self, start: &'a Package, is_goal: impl Fn(&str) -> bool) -> Option<Vec<&'a str>> {
        let mut came_from: BTreeMap<&str, Option<&'a Package>> = BTreeMap::from([(start.id.as_str(), None)]);
        let mut queue = std::collections::VecDeque::from([start]);
        while let Some(package) = queue.pop_front() {
            if package.id != start.id && is_goal(&package.name) {
                let mut path = vec![package.name.as_str()];
                let mut at = package;
                while let Some(Some(before)) = came_from.get(at.id.as_str()) {
                    path.push(before.name.as_str());
                    at = before;
                }
                path.reverse();
                return Some(path);
            }
            for (next, dependency) in self.dependencies(package) {
                if dependency.is_shipped() && !came_from.contains_key(next.id.as_str()) {
                    came_from.insert(next.id.as_str(), Some(package));
                    queue.push_back(next);
                }
            }
        }
        None
    }
}
