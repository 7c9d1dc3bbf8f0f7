//! `cargo xtask schema` and `cargo xtask crd`: files that are generated from the code, written or compared.

use std::path::PathBuf;

use anyhow::Context;
use bloodraven_messages::v1;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Generated;

use crate::drift::write_or_compare;
use crate::files::Files;
use crate::reference::parts;
use crate::{charts, components, values_schema};

/// The message schemas, the channel description, the NATS permissions, the files that list the components, and the
/// charts' copies of shared files.
pub(crate) fn schema(workspace: &Workspace, options: &Generated) -> anyhow::Result<()> {
    parts::check(workspace)?;
    let mut files = Files::new();
    for (name, schema) in v1::schemas() {
        let text = serde_json::to_string_pretty(&schema).with_context(|| format!("writing schema {name}"))?;
        files.insert(PathBuf::from("schemas").join(name), text + "\n");
    }
    files.insert("schemas/asyncapi.yaml".into(), v1::asyncapi());
    files.insert("k8s/nats/permissions.conf".into(), v1::nats_permissions());
    files.extend(components::generate_files());
    charts::add_copies_of_generated(&mut files);
    files.extend(charts::copy_handwritten(workspace)?);
    write_or_compare(workspace, &files, options, "cargo xtask schema")
}

/// The custom resource definition, and the part of the chart's schema that follows it.
pub(crate) fn crd(workspace: &Workspace, options: &Generated) -> anyhow::Result<()> {
    let mut files = Files::from([(bloodraven_crd::CRD_FILE.into(), bloodraven_crd::crd_yaml()?)]);
    charts::add_copies_of_generated(&mut files);
    files.insert(values_schema::FILE.into(), values_schema::generate(workspace)?);
    write_or_compare(workspace, &files, options, "cargo xtask crd")
}
