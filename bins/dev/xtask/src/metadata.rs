//! The workspace's packages and their dependency graph, from `cargo metadata`.

use std::collections::{BTreeMap, VecDeque};

use anyhow::Context;
use bloodraven_tasks::Workspace;
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, NodeDep, Package, PackageId};

use crate::platform::Platform;

/// Runs `cargo metadata`.
pub(crate) fn load(workspace: &Workspace) -> anyhow::Result<Metadata> {
    // Without a platform filter, Cargo would download about a hundred crates that are never built.
    let options = ["--locked", "--filter-platform", Platform::HOST.target()];
    MetadataCommand::new()
        .current_dir(workspace.root())
        .other_options(options.map(str::to_owned))
        .verbose(true)
        .exec()
        .context("running cargo metadata")
}

/// A direct dependency of a package.
pub(crate) struct Dependency<'a> {
    pub(crate) package: &'a Package,
    /// False if only tests use the dependency.
    pub(crate) is_shipped: bool,
}

/// The dependency graph, indexed by package ID.
pub(crate) struct Graph<'a> {
    packages: BTreeMap<&'a PackageId, &'a Package>,
    edges: BTreeMap<&'a PackageId, &'a [NodeDep]>,
    members: Vec<&'a Package>,
}

impl<'a> Graph<'a> {
    pub(crate) fn new(metadata: &'a Metadata) -> Self {
        let nodes = metadata.resolve.iter().flat_map(|resolve| &resolve.nodes);
        Self {
            packages: metadata.packages.iter().map(|package| (&package.id, package)).collect(),
            edges: nodes.map(|node| (&node.id, node.deps.as_slice())).collect(),
            members: metadata.workspace_packages(),
        }
    }

    /// The workspace members.
    pub(crate) fn members(&self) -> &[&'a Package] {
        &self.members
    }

    pub(crate) fn is_member(&self, package: &Package) -> bool {
        self.members.iter().any(|member| member.id == package.id)
    }

    /// Returns the package's direct dependencies.
    pub(crate) fn dependencies(&self, package: &Package) -> impl Iterator<Item = Dependency<'a>> {
        let edges = self.edges.get(&package.id).copied().unwrap_or_default();
        edges.iter().filter_map(|edge| {
            let mut kinds = edge.dep_kinds.iter();
            Some(Dependency {
                package: self.packages.get(&edge.pkg)?,
                is_shipped: kinds.any(|info| info.kind != DependencyKind::Development),
            })
        })
    }

    /// Returns the package's direct dependencies, except those that only tests use.
    pub(crate) fn shipped_dependencies(&self, package: &Package) -> impl Iterator<Item = &'a Package> {
        let shipped = self.dependencies(package).filter(|dependency| dependency.is_shipped);
        shipped.map(|dependency| dependency.package)
    }

    /// Returns the shortest path of shipped dependencies from `start` to a package that `is_goal` accepts, inclusive.
    pub(crate) fn path_to(&self, start: &'a Package, is_goal: impl Fn(&str) -> bool) -> Option<Vec<&'a str>> {
        let mut came_from: BTreeMap<&PackageId, Option<&'a Package>> = BTreeMap::from([(&start.id, None)]);
        let mut queue = VecDeque::from([start]);
        while let Some(package) = queue.pop_front() {
            if package.id != start.id && is_goal(&package.name) {
                let steps = std::iter::successors(Some(package), |step| *came_from.get(&step.id)?);
                let mut path: Vec<&str> = steps.map(|step| step.name.as_str()).collect();
                path.reverse();
                return Some(path);
            }
            for next in self.shipped_dependencies(package) {
                came_from.entry(&next.id).or_insert_with(|| {
                    queue.push_back(next);
                    Some(package)
                });
            }
        }
        None
    }
}
