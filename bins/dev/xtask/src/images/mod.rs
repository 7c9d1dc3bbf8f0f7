//! `cargo xtask images`: builds one reproducible container image that holds all binaries.
//!
//! ```text
//! cargo build ─► tree: programs, certificates, bill of materials ─► layer ─┐
//! compose/Dockerfile ─► its final stage, without a file ─► configuration ──┴─► archive ─► docker load
//! ```
//!
//! With registry access, the Dockerfile's build stage fills the same tree through `--tree`.

mod archive;
mod docker;
mod sbom;
mod stand_in;
mod tree;

use std::path::Path;

use anyhow::Context;
use bloodraven_server_binaries::files;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{ImageProfile, Images};
use bloodraven_tasks::pulse::Pulse;

use crate::prepare::{Build, Needed, prepare};
use archive::{Archive, Layer};

/// Builds the image and, if requested, the stand-ins.
pub(crate) fn run(workspace: &Workspace, options: &Images) -> anyhow::Result<()> {
    if options.tree.is_none() {
        docker::check()?;
    }
    let programs = prepare(
        workspace,
        &Needed {
            what: "the images",
            parts: if options.from_packages { stand_in::PARTS } else { &[] },
            build: match options.profile {
                ImageProfile::Release => Build::Image,
                ImageProfile::Dev => Build::DevImage,
            },
            release: options.profile == ImageProfile::Release,
        },
    )?;
    let _pulse = Pulse::begin("packing the images");
    if let Some(root) = &options.tree {
        files::create_dir(root)?;
        return tree::fill(workspace, &programs, options.profile, root);
    }
    let scratch = workspace.programs().with_file_name("image");
    files::remove_all(&scratch)?;
    files::create_dir(&scratch)?;
    image(workspace, &programs, options, &scratch).with_context(|| format!("building {}", options.tag))?;
    if options.from_packages {
        stand_in::make(&scratch)?;
    }
    Ok(files::remove_all(&scratch)?)
}

fn image(workspace: &Workspace, programs: &Path, options: &Images, scratch: &Path) -> anyhow::Result<()> {
    let root = scratch.join("root");
    files::create_dir(&root)?;
    tree::fill(workspace, programs, options.profile, &root)?;
    let origin = docker::Origin::of(workspace)?;
    let archive = Archive {
        name: &options.tag,
        layers: vec![Layer::of_root(root)],
        config: docker::final_stage(workspace, &origin, scratch)?,
        created: origin.created,
    };
    archive.load(&scratch.join("archive"))
}
