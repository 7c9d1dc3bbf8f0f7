//! Checks the dependency graph against the layer table, and reports all violations.

use cargo_metadata::Package;

use super::table::{BINARIES, CLIENTS, DEVELOPMENT, IMPURE, LAYERS, Layer, OWN_RULES, PURE};
use crate::metadata::{Dependency, Graph};

/// Returns one message for each dependency that the table forbids.
pub(crate) fn forbidden_dependencies(graph: &Graph<'_>) -> Vec<String> {
    let mut problems = Vec::new();
    for member in graph.members() {
        let Some(layer) = layer_of(member) else {
            problems.push(format!(
                "{} is in no layer; move it into one of the directories that libs/README.md lists",
                member.name
            ));
            continue;
        };
        for Dependency { package, is_shipped } in graph.dependencies(member) {
            if graph.is_member(package) {
                problems.extend(check_internal(member, layer, package, is_shipped));
            } else if is_shipped {
                problems.extend(check_client(member, layer, package));
            }
        }
        if includes(PURE, member, layer)
            && let Some(path) = graph.path_to(member, |name| IMPURE.contains(&name))
        {
            problems.push(format!(
                "{} is pure and must not depend on I/O crates: {}",
                member.name,
                path.join(" ─► ")
            ));
        }
    }
    problems
}

/// Checks that a manifest inherits its lints and all dependency versions from the workspace.
///
/// Only single-line dependencies are parsed. Any other form is reported, so that it cannot bypass the check.
pub(crate) fn manifest_problems(package: &str, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let mut section = "";
    let mut has_lints = false;
    for line in text.lines().map(str::trim) {
        if let Some(header) = line.strip_prefix('[') {
            section = header.split(']').next().unwrap_or_default();
            if section.contains("dependencies.") {
                problems.push(format!(
                    "{package} has a section [{section}]; write that dependency on one line"
                ));
            }
        } else if section == "lints" {
            has_lints |= line == "workspace = true";
        } else if section.ends_with("dependencies") && !line.is_empty() && !line.starts_with('#') {
            let name = line.split(['.', ' ', '=']).next().unwrap_or_default();
            if !is_inherited(line) {
                problems.push(format!(
                    "{package} sets its own version of {name} in [{section}]; use `{name}.workspace = true`"
                ));
            }
        }
    }
    if !has_lints {
        problems.push(format!("{package} lacks `[lints] workspace = true`"));
    }
    problems
}

/// Whether a line such as `serde.workspace = true` or `tokio = { workspace = true, … }` takes the workspace's version.
fn is_inherited(line: &str) -> bool {
    let plain: String = line.split_whitespace().collect();
    plain.ends_with(".workspace=true") || plain.contains("={workspace=true,") || plain.contains("={workspace=true}")
}

/// The layer of the directory that contains the crate.
fn layer_of(package: &Package) -> Option<&'static Layer> {
    let contains = |layer: &&Layer| layer.directories.iter().any(|directory| is_in(package, directory));
    LAYERS.iter().find(contains)
}

/// Whether the crate's directory is directly inside this one.
fn is_in(package: &Package, directory: &str) -> bool {
    let parent = package.manifest_path.ancestors().nth(2);
    parent.is_some_and(|parent| parent.ends_with(directory))
}

fn short_name(package: &Package) -> &str {
    package.name.trim_start_matches("bloodraven-")
}

/// Whether a list of layers and crates includes the crate.
fn includes(list: &[&str], package: &Package, layer: &Layer) -> bool {
    list.contains(&layer.name) || list.contains(&short_name(package))
}

fn check_internal(member: &Package, layer: &Layer, dependency: &Package, shipped: bool) -> Option<String> {
    let edge = format!("{} ─► {}", member.name, dependency.name);
    let Some(other) = layer_of(dependency) else {
        return Some(format!("{edge}: {} is in no layer", dependency.name));
    };
    if other.name == BINARIES {
        return Some(format!("{edge}: nothing may depend on a binary"));
    }
    if is_in(dependency, "chaos") && !is_in(member, "bins/dev") {
        return Some(format!(
            "{edge}: only bins/dev may depend on chaos; move shared code to libs/testing"
        ));
    }
    let own = OWN_RULES.iter().find(|(name, _)| *name == short_name(member));
    let (subject, may_use) = own.copied().unwrap_or((layer.name, layer.may_use));
    // Other dev-dependencies are unrestricted: tests are not shipped, and nothing can depend on them.
    (shipped && !includes(may_use, dependency, other)).then(|| match may_use {
        [] => format!("{edge}: {subject} may use no workspace crates"),
        _ => format!("{edge}: {subject} may use only {}", may_use.join(", ")),
    })
}

fn check_client(member: &Package, layer: &Layer, dependency: &Package) -> Option<String> {
    let (client, owners) = CLIENTS.iter().find(|(client, _)| dependency.name == *client)?;
    let allowed = layer.name == DEVELOPMENT || owners.contains(&member.name.as_str());
    (!allowed).then(|| {
        format!(
            "{} ─► {client}: only {} may depend on this client",
            member.name,
            owners.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use cargo_metadata::Metadata;
    use serde_json::json;

    use super::*;

    /// Builds a sample workspace, with dependencies given as `(from, to, kind)`.
    fn workspace(edges: &[(&str, &str, Option<&str>)]) -> Metadata {
        let members = [
            ("bloodraven-types", "libs/core/types"),
            ("bloodraven-failover", "libs/core/failover"),
            ("bloodraven-mysql", "libs/adapters/mysql"),
            ("bloodraven-bus", "libs/adapters/bus"),
            ("bloodraven-messages", "libs/formats/messages"),
            ("bloodraven-lab", "libs/testing/lab"),
            ("bloodraven-stack", "libs/testing/stack"),
            ("bloodraven-chaos", "chaos/runner"),
            ("bloodraven-devtools", "bins/dev/devtools"),
            ("bloodraven-fencer", "bins/fencer"),
        ];
        let others = ["tokio", "mio-like", "mysql_async"];
        let package = |name: &str, dir: &str| {
            json!({
                "id": name, "name": name, "version": "1.0.0", "manifest_path": format!("/w/{dir}/Cargo.toml"),
                "dependencies": [], "targets": [], "features": {},
            })
        };
        let packages: Vec<_> = members
            .iter()
            .map(|(name, dir)| package(name, dir))
            .chain(others.iter().map(|name| package(name, "registry/x")))
            .collect();
        let nodes: Vec<_> = members
            .iter()
            .map(|(name, _)| *name)
            .chain(others)
            .map(|name| {
                let deps: Vec<_> = edges
                    .iter()
                    .filter(|(from, _, _)| *from == name)
                    .map(|(_, to, kind)| json!({ "name": to, "pkg": to, "dep_kinds": [{ "kind": kind }] }))
                    .collect();
                json!({ "id": name, "deps": deps, "dependencies": [] })
            })
            .collect();
        serde_json::from_value(json!({
            "packages": packages,
            "workspace_members": members.map(|(name, _)| name),
            "resolve": { "nodes": nodes },
            "workspace_root": "/w",
            "target_directory": "/w/target",
            "version": 1,
        }))
        .unwrap()
    }

    fn problems(edges: &[(&str, &str, Option<&str>)]) -> Vec<String> {
        let metadata = workspace(edges);
        forbidden_dependencies(&Graph::new(&metadata))
    }

    /// Dependencies that the architecture allows pass, including dev-dependencies.
    #[test]
    fn allowed_dependencies_pass() {
        let allowed = [
            ("bloodraven-failover", "bloodraven-types", None),
            ("bloodraven-mysql", "bloodraven-types", None),
            ("bloodraven-mysql", "mysql_async", None),
            ("bloodraven-mysql", "bloodraven-lab", Some("dev")),
            ("bloodraven-bus", "bloodraven-messages", None),
            ("bloodraven-fencer", "bloodraven-mysql", None),
            ("bloodraven-types", "tokio", Some("dev")),
            ("bloodraven-chaos", "bloodraven-stack", None),
            ("bloodraven-devtools", "bloodraven-chaos", None),
            ("mysql_async", "tokio", None),
        ];
        assert_eq!(problems(&allowed), Vec::<String>::new());
    }

    /// Each forbidden dependency is reported with the names of both crates.
    #[test]
    fn forbidden_dependencies_are_reported() {
        let cases = [
            (
                "bloodraven-types",
                "bloodraven-failover",
                None,
                "may use no workspace crates",
            ),
            ("bloodraven-mysql", "bloodraven-bus", None, "adapters may use only"),
            ("bloodraven-mysql", "bloodraven-failover", None, "adapters may use only"),
            (
                "bloodraven-failover",
                "bloodraven-fencer",
                None,
                "nothing may depend on a binary",
            ),
            (
                "bloodraven-bus",
                "bloodraven-fencer",
                Some("dev"),
                "nothing may depend on a binary",
            ),
            ("bloodraven-fencer", "bloodraven-lab", None, "binaries may use only"),
            (
                "bloodraven-lab",
                "bloodraven-types",
                None,
                "lab may use only server-binaries",
            ),
            ("bloodraven-stack", "bloodraven-chaos", None, "only bins/dev"),
            ("bloodraven-stack", "bloodraven-chaos", Some("dev"), "only bins/dev"),
            (
                "bloodraven-fencer",
                "mysql_async",
                None,
                "only bloodraven-mysql may depend on this client",
            ),
        ];
        for (from, to, kind, reason) in cases {
            let found = problems(&[(from, to, kind)]);
            assert_eq!(found.len(), 1, "{from} ─► {to}: {found:?}");
            assert!(
                found[0].starts_with(&format!("{from} ─► {to}: ")) && found[0].contains(reason),
                "{found:?}"
            );
        }
    }

    /// A pure crate that depends on a runtime transitively is reported with the full path.
    #[test]
    fn impurity_is_found_however_deep() {
        let found = problems(&[("bloodraven-failover", "mio-like", None), ("mio-like", "tokio", None)]);
        assert_eq!(
            found,
            ["bloodraven-failover is pure and must not depend on I/O crates: bloodraven-failover ─► mio-like ─► tokio"]
        );
    }

    /// A manifest is rejected if it lacks the workspace's lints or sets its own dependency version.
    #[test]
    fn manifests_inherit_from_the_workspace() {
        let good = "[lints]\nworkspace = true\n[dependencies]\nserde.workspace = true\ntokio = { workspace = true, features = [\"test-util\"] }\n";
        assert_eq!(manifest_problems("x", good), Vec::<String>::new());
        let bad = "[dependencies]\nserde = \"1\"\n";
        let found = manifest_problems("x", bad).join("\n");
        assert!(found.contains("x lacks `[lints] workspace = true`"), "{found}");
        assert!(
            found.contains("x sets its own version of serde in [dependencies]"),
            "{found}"
        );
        let section = "[lints]\nworkspace = true\n[dependencies.serde]\nversion = \"1\"\n";
        assert_eq!(manifest_problems("x", section).len(), 1);
    }
}
