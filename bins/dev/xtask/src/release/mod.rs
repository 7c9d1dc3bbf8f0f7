//! `cargo xtask release`: builds, signs and publishes a release. `.github/workflows/release.yaml` runs these steps:
//!
//! ```text
//! check ─► build, on each platform ─► assemble ─► sign ─► publish
//!          plugin, image, SBOMs       charts, Krew         images and charts,
//!                                     manifest, checksums  with signatures
//! ```
//!
//! The steps share only the output directory. The workflow attaches its `assets` to the repository's release.

mod charts;
mod layout;
mod publish;
mod sign;
mod versions;

use std::path::Path;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::files;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{ImageProfile, Release, ReleaseStep};
use bloodraven_tasks::heartbeat::Heartbeat;
use serde_json::json;

use crate::artifact::{self, Binaries, VERSION};
use crate::images::{Image, docker};
use crate::package::{self, Download};
use crate::platform::Platform;
use crate::prepare::{Build, IMAGE_PROGRAMS, PLUGIN_PROGRAMS, Prerequisites, prepare};
use crate::sbom;
use layout::{CHECKSUMS, Layout};
use sign::Signer;

/// The CRD is an asset for clusters where the chart does not manage it.
const CRD: &str = "mysqlfailovergroups.shipstream.io.yaml";

/// Runs the requested step or, by default, all steps that need no network.
pub(crate) fn run(workspace: &Workspace, options: &Release) -> anyhow::Result<()> {
    versions::check(workspace, options.tag.as_deref())?;
    let layout = Layout::new(workspace, options)?;
    let signer = Signer::new(options.key.as_deref());
    match options.step {
        Some(ReleaseStep::Check) => println!("all files name version {VERSION}"),
        Some(ReleaseStep::Build) => build(workspace, options, &layout)?,
        Some(ReleaseStep::Assemble) => assemble(workspace, &layout)?,
        Some(ReleaseStep::Sign) => signer.sign_file(&layout.verify_checksums()?)?,
        Some(ReleaseStep::Publish) => publish::run(workspace, &layout, options.profile, signer)?,
        None => {
            build(workspace, options, &layout)?;
            assemble(workspace, &layout)?;
            match options.key {
                Some(_) => signer.sign_file(&layout.asset(CHECKSUMS))?,
                None => println!("{CHECKSUMS} is not signed; pass --key, or run the step `sign`"),
            }
        }
    }
    Ok(())
}

/// Builds this platform's plugin archive and, on Linux, its image, each with an SBOM.
fn build(workspace: &Workspace, options: &Release, layout: &Layout) -> anyhow::Result<()> {
    let host = Platform::HOST;
    if host.is_linux() {
        docker::check()?;
    }
    let binaries = build_binaries(workspace, options)?;
    let _heartbeat = Heartbeat::begin("packing the release");
    let metadata = crate::metadata::load(workspace)?;
    let plugin = package::pack_plugin(workspace, &binaries, &layout.assets())?;
    let plugin_sbom = sbom::generate(&metadata, sbom::Subject::Plugin, &PLUGIN_PROGRAMS)?;
    artifact::write(&layout.sbom("kubectl-bloodraven", host), &plugin_sbom)?;
    println!("{}", plugin.display());
    if host.is_linux() {
        let image_sbom = sbom::generate(&metadata, sbom::Subject::Image, &IMAGE_PROGRAMS)?;
        artifact::write(&layout.sbom("bloodraven", host), &image_sbom)?;
        layout.with_scratch(|scratch| save_image(workspace, &binaries, layout, scratch))?;
    }
    Ok(())
}

fn build_binaries(workspace: &Workspace, options: &Release) -> anyhow::Result<Binaries> {
    let is_release = options.profile == ImageProfile::Release;
    let needed = Prerequisites {
        what: "the release",
        parts: &[],
        build: if is_release { Build::Release } else { Build::DevRelease },
        release: is_release,
    };
    let directory = match &options.programs {
        Some(directory) => directory.clone(),
        None => prepare(workspace, &needed)?,
    };
    Ok(Binaries {
        directory,
        profile: options.profile,
    })
}

fn save_image(workspace: &Workspace, binaries: &Binaries, layout: &Layout, scratch: &Path) -> anyhow::Result<()> {
    let name = layout::local_image(Platform::HOST);
    let mut archive = Image::PRODUCTION.assemble(workspace, binaries, &name, scratch)?;
    let labels = archive
        .config
        .get_mut("Labels")
        .and_then(|labels| labels.as_object_mut());
    // Registries use this label to link the image to its repository.
    labels
        .context("the Dockerfile sets no labels")?
        .insert("org.opencontainers.image.source".to_owned(), json!(layout.repository()));
    let file = layout.image_file(Platform::HOST);
    archive.save(&scratch.join("archive"), &file)?;
    println!("{}", file.display());
    Ok(())
}

/// Adds the platform-independent assets to the results of `build`, and writes the checksums of all assets.
fn assemble(workspace: &Workspace, layout: &Layout) -> anyhow::Result<()> {
    let mut downloads = Vec::new();
    for platform in layout.built_platforms() {
        let name = package::archive_name(platform);
        downloads.push(Download {
            platform,
            url: layout.download_url(&name),
            sha256: artifact::sha256(&layout.asset(&name))?,
        });
    }
    ensure!(
        !downloads.is_empty(),
        "{} has no plugin archive of version {VERSION}; run the step `build` first",
        layout.assets().display()
    );
    // An earlier signature would not match the new checksums.
    files::remove_all(&sign::bundle_path(&layout.asset(CHECKSUMS)))?;
    package::write_krew_manifest(&layout.assets(), &downloads, Some(layout.repository()))?;
    charts::package(workspace, layout)?;
    artifact::copy(&workspace.path("k8s/crds").join(CRD), &layout.asset(CRD))?;
    print!("{}", layout.write_checksums()?);
    Ok(())
}
