//! The software bill of materials (SBOM): every crate in the binaries, as CycloneDX JSON. It has no timestamp or serial
//! number, so that it is reproducible.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use cargo_metadata::{Metadata, Package};
use serde_json::{Value, json};

use crate::artifact::VERSION;
use crate::metadata::Graph;

/// The artifact that an SBOM describes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Image,
    Plugin,
}

/// Returns the SBOM of an artifact that contains the binaries `names`.
pub(crate) fn generate(metadata: &Metadata, subject: Subject, names: &[&str]) -> anyhow::Result<String> {
    let graph = Graph::new(metadata);
    let has_program = |package: &&&Package| {
        let mut programs = package.targets.iter().filter(|target| target.is_bin());
        programs.any(|target| names.contains(&target.name.as_str()))
    };
    let mut left: Vec<&Package> = graph.members().iter().filter(has_program).copied().collect();
    let mut shipped: BTreeMap<String, (&Package, BTreeSet<String>)> = BTreeMap::new();
    while let Some(package) = left.pop() {
        if shipped.contains_key(&reference(package)) {
            continue;
        }
        let used: Vec<&Package> = graph.shipped_dependencies(package).collect();
        let references = used.iter().map(|package| reference(package)).collect();
        shipped.insert(reference(package), (package, references));
        left.extend(used);
    }
    let components: Vec<Value> = shipped.values().map(|(package, _)| component(package)).collect();
    let dependencies: Vec<Value> = shipped
        .iter()
        .map(|(reference, (_, used))| json!({ "ref": reference, "dependsOn": used }))
        .collect();
    let subject = match subject {
        Subject::Image => json!({ "type": "container", "name": "bloodraven", "version": VERSION }),
        Subject::Plugin => json!({ "type": "application", "name": "kubectl-bloodraven", "version": VERSION }),
    };
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": subject },
        "components": components,
        "dependencies": dependencies,
    });
    serde_json::to_string_pretty(&sbom).context("writing the bill of materials")
}

fn component(package: &Package) -> Value {
    let mut component = json!({
        "type": "library",
        "bom-ref": reference(package),
        "name": package.name,
        "version": package.version,
        "purl": reference(package),
    });
    if let (Some(license), Some(fields)) = (&package.license, component.as_object_mut()) {
        // Older crates write a slash for "or".
        let expression = license.replace('/', " OR ").replace("  ", " ");
        fields.insert("licenses".to_owned(), json!([{ "expression": expression }]));
    }
    component
}

/// Returns the package URL (purl).
fn reference(package: &Package) -> String {
    format!("pkg:cargo/{}@{}", package.name, package.version)
}

#[cfg(test)]
mod tests {
    use bloodraven_tasks::Workspace;
    use serde_json::Value;

    /// The SBOM lists the crates in the binaries, each with a version, and omits test-only dependencies.
    #[test]
    fn the_sbom_is_complete() {
        let metadata = crate::metadata::load(&Workspace::find().unwrap()).unwrap();
        let sbom = super::generate(&metadata, super::Subject::Image, &crate::prepare::IMAGE_PROGRAMS).unwrap();
        let sbom: Value = serde_json::from_str(&sbom).unwrap();
        let components = sbom["components"].as_array().unwrap();
        let named = |name: &str| components.iter().any(|component| component["name"] == name);
        assert!(named("tokio") && named("bloodraven-fencer") && !named("proptest"));
        assert!(!named("bloodraven-ledger"));
        for component in components {
            assert!(
                component["version"].as_str().is_some_and(|version| !version.is_empty()),
                "{component}"
            );
        }
    }
}
