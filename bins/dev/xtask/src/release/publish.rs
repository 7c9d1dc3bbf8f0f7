//! Pushes the images and charts to the registry, and signs them there.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::run as run_command;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::ImageProfile;
use serde::Deserialize;

use super::charts::{self, CHARTS};
use super::layout::{self, Layout};
use super::sign::{self, Signer};
use crate::artifact::VERSION;
use crate::images::docker;
use crate::platform::Platform;

/// The part of an image index that `docker buildx imagetools inspect` adds.
#[derive(Deserialize)]
struct Index {
    digest: String,
}

/// Publishes an assembled and signed release. The charts come last, so that they never name a missing image.
pub(super) fn run(
    workspace: &Workspace,
    layout: &Layout,
    profile: ImageProfile,
    signer: Signer<'_>,
) -> anyhow::Result<()> {
    let helm = charts::find_helm(workspace)?;
    check_ready(layout, profile, &helm)?;
    docker::check()?;
    docker::output(["buildx", "version"]).context("publishing requires the Docker plugin Buildx")?;
    signer.sign_pushed(&layout.image_repository(), &push_images(layout)?)?;
    for chart in CHARTS {
        let digest = push_chart(layout, chart, &helm)?;
        signer.sign_pushed(&format!("{}/{chart}", layout.chart_registry()), &digest)?;
    }
    Ok(())
}

/// Rejects an incomplete or inconsistent release before anything is uploaded.
fn check_ready(layout: &Layout, profile: ImageProfile, helm: &Path) -> anyhow::Result<()> {
    let built = layout.built_platforms();
    let missing = Platform::ALL.iter().filter(|platform| !built.contains(platform));
    let missing: Vec<String> = missing.map(ToString::to_string).collect();
    ensure!(
        missing.is_empty() || profile == ImageProfile::Dev,
        "the release lacks {}; run the step `build` on each platform, or pass --profile dev for a rehearsal",
        missing.join(", ")
    );
    ensure!(
        built.iter().any(|platform| platform.is_linux()),
        "the release has no image; run the step `build` on Linux"
    );
    let signature = sign::bundle_path(&layout.verify_checksums()?);
    ensure!(
        signature.is_file(),
        "{} is missing; run the step `sign`",
        signature.display()
    );
    let image = layout.image_repository();
    for chart in CHARTS {
        let mut show = Command::new(helm);
        let values = run_command("release", show.args(["show", "values"]).arg(layout.chart_file(chart)))?;
        ensure!(
            values.contains(&charts::repository_line(&image)),
            "the chart {chart} does not default to {image}; run the step `assemble` with the same --registry"
        );
    }
    Ok(())
}

/// Pushes each architecture's image and an index of all, and returns the index's digest.
fn push_images(layout: &Layout) -> anyhow::Result<String> {
    let index = format!("{}:{VERSION}", layout.image_repository());
    let mut images = Vec::new();
    for platform in layout.built_platforms().into_iter().filter(|built| built.is_linux()) {
        let image = format!("{index}-{}", platform.architecture());
        docker::load(&layout.image_file(platform))?;
        docker::output(["tag", &layout::local_image(platform), &image])?;
        docker::output(["push", &image]).with_context(|| format!("pushing {image}; check `docker login`"))?;
        images.push(image);
    }
    let create = ["buildx", "imagetools", "create", "--tag", &index];
    docker::output(create.into_iter().chain(images.iter().map(String::as_str)))?;
    let inspected = docker::output(["buildx", "imagetools", "inspect", "--format={{json .Manifest}}", &index])?;
    let Index { digest } =
        serde_json::from_str(&inspected).with_context(|| format!("reading the digest of {index}"))?;
    Ok(digest)
}

/// Pushes a chart and returns its digest.
fn push_chart(layout: &Layout, chart: &str, helm: &Path) -> anyhow::Result<String> {
    let mut push = Command::new(helm);
    push.arg("push")
        .args(layout.is_local_registry().then_some("--plain-http"))
        .arg(layout.chart_file(chart))
        .arg(format!("oci://{}", layout.chart_registry()));
    let output = push.output().context("starting helm")?;
    // Helm versions differ in the stream on which they report the digest.
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "pushing the chart {chart} failed: {}",
        text.trim()
    );
    let digest = text.lines().find_map(|line| line.strip_prefix("Digest: "));
    let digest = digest.with_context(|| format!("helm push printed no digest: {text}"))?;
    Ok(digest.trim().to_owned())
}
