//! The part of `cargo metadata` that the arrows need.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

/// What cargo knows of the workspace.
#[derive(Debug, Deserialize)]
pub struct Metadata {
    /// Every package, ours and others'.
    pub packages: Vec<Package>,
    /// Ids of our packages.
    pub workspace_members: Vec<String>,
    /// Who depends on whom, with features resolved.
    pub resolve: Resolve,
}

/// One package.
#[derive(Debug, Deserialize)]
pub struct Package {
    /// Cargo's id.
    pub id: String,
    /// The package's name.
    pub name: String,
    /// Its version.
    #[serde(default)]
    pub version: String,
    /// Its licence, as an SPDX expression or in an older spelling of one.
    #[serde(default)]
    pub license: Option<String>,
    /// Where its manifest is.
    pub manifest_path: PathBuf,
    /// Its libraries, programs and tests.
    #[serde(default)]
    pub targets: Vec<Target>,
}

/// Something that a package builds.
#[derive(Debug, Deserialize)]
pub struct Target {
    /// `lib`, `bin`, `test`, …
    pub kind: Vec<String>,
    /// Its name.
    pub name: String,
}

/// The resolved graph.
#[derive(Debug, Deserialize)]
pub struct Resolve {
    /// One node a package.
    pub nodes: Vec<Node>,
}

/// One package's arrows.
#[derive(Debug, Deserialize)]
pub struct Node {
    /// Cargo's id.
    pub id: String,
    /// The arrows.
    pub deps: Vec<Dependency>,
}

/// One arrow.
#[derive(Debug, Deserialize)]
pub struct Dependency {
    /// The id of what is depended on.
    pub pkg: String,
    /// In which ways.
    pub dep_kinds: Vec<DependencyKind>,
}

/// One way of depending.
#[derive(Debug, Deserialize)]
pub struct DependencyKind {
    /// Absent for a normal dependency, else `dev` or `build`.
    pub kind: Option<String>,
}

/// The graph with names.
#[derive(Debug)]
pub struct Graph<'a> {
    packages: BTreeMap<&'a str, &'a Package>,
    nodes: BTreeMap<&'a str, &'a Node>,
    members: Vec<&'a Package>,
}

impl Dependency {
    /// Whether what is shipped contains it: dependencies of tests alone do not count.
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

    /// Our packages.
    pub fn members(&self) -> &[&'a Package] {
        &self.members
    }

    /// Whether the package is ours.
    pub fn is_member(&self, package: &Package) -> bool {
        self.members.iter().any(|member| member.id == package.id)
    }

    /// What the package depends on directly.
    pub fn dependencies(&self, package: &Package) -> impl Iterator<Item = (&'a Package, &'a Dependency)> {
        let deps = self
            .nodes
            .get(package.id.as_str())
            .map_or(&[][..], |node| node.deps.as_slice());
        deps.iter()
            .filter_map(|dep| Some((*self.packages.get(dep.pkg.as_str())?, dep)))
    }

    /// The shortest way by shipped dependencies from `start` to a package that `is_goal` accepts, both ends included.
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
