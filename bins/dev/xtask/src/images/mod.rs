//! `cargo xtask images`: builds two reproducible container images, one for production and one with the test tools.
//!
//! ```text
//! cargo build ─► tree: binaries, certificates, SBOM ─► layer ───────────────┐
//! compose/Dockerfile ─► the image's stage, without files ─► configuration ──┴─► archive ─► docker load
//! ```
//!
//! With registry access, the Dockerfile's build stage fills the same trees through `--tree`.

mod archive;
pub(crate) mod docker;
mod resolver;
mod stand_in;
mod tree;

use std::path::Path;

use anyhow::Context;
use bloodraven_server_binaries::files;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{ImageProfile, Images};
use bloodraven_tasks::heartbeat::Heartbeat;

use crate::artifact::Binaries;
use crate::prepare::{Build, IMAGE_PROGRAMS, Prerequisites, TOOL_PROGRAMS, prepare};
use archive::{Archive, Layer};

/// One of the Dockerfile's images.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Image {
    /// The Dockerfile's stage, and the subdirectory of `--tree`.
    stage: &'static str,
    /// The suffix of the image's tag.
    suffix: &'static str,
    programs: &'static [&'static str],
    /// World-writable directories, for mounting a volume or a tmpfs.
    mount_points: &'static [&'static str],
}

impl Image {
    /// The image that the charts run.
    pub(crate) const PRODUCTION: Self = Self {
        stage: "production",
        suffix: "",
        programs: &IMAGE_PROGRAMS,
        mount_points: &["tmp", "var/lib/bloodraven"],
    };
    /// The image with the compose file's helper services and the ledger.
    const TOOLS: Self = Self {
        stage: "tools",
        suffix: "-tools",
        programs: &TOOL_PROGRAMS,
        mount_points: &["tmp", "ledger"],
    };
    const ALL: [Self; 2] = [Self::PRODUCTION, Self::TOOLS];

    /// Writes the image's files under `scratch`, and returns the image ready to be saved or loaded.
    pub(crate) fn assemble(
        self,
        workspace: &Workspace,
        binaries: &Binaries,
        name: &str,
        scratch: &Path,
    ) -> anyhow::Result<Archive> {
        let root = scratch.join(self.stage);
        tree::fill(workspace, self, binaries, &root)?;
        let origin = docker::Origin::of(workspace)?;
        Ok(Archive {
            name: format!("{name}{}", self.suffix),
            layers: vec![Layer::of_root(root)],
            config: docker::stage_config(workspace, self.stage, &origin, scratch)?,
            created: origin.created,
        })
    }
}

/// Builds both images and, if requested, the stand-ins.
pub(crate) fn run(workspace: &Workspace, options: &Images) -> anyhow::Result<()> {
    if options.tree.is_none() {
        docker::check()?;
    }
    let needed = Prerequisites {
        what: "the images",
        parts: if options.from_packages { stand_in::PARTS } else { &[] },
        build: match options.profile {
            ImageProfile::Release => Build::Image,
            ImageProfile::Dev => Build::DevImage,
        },
        release: options.profile == ImageProfile::Release,
    };
    let binaries = Binaries {
        directory: prepare(workspace, &needed)?,
        profile: options.profile,
    };
    let _heartbeat = Heartbeat::begin("packing the images");
    if let Some(root) = &options.tree {
        let fill = |image: Image| tree::fill(workspace, image, &binaries, &root.join(image.stage));
        return Image::ALL.into_iter().try_for_each(fill);
    }
    let scratch = workspace.programs().with_file_name("image");
    files::remove_all(&scratch)?;
    for image in Image::ALL {
        image
            .assemble(workspace, &binaries, &options.tag, &scratch)
            .and_then(|archive| archive.load(&scratch.join("archive")))
            .with_context(|| format!("building {}{}", options.tag, image.suffix))?;
    }
    if options.from_packages {
        stand_in::make(&scratch)?;
        resolver::check(workspace, stand_in::MYSQL, &scratch)?;
    }
    Ok(files::remove_all(&scratch)?)
}

#[cfg(test)]
mod tests {
    use bloodraven_tasks::Workspace;

    use super::Image;
    use crate::layers::is_development_crate;

    /// The production image has no binary of a development crate, and the tools image has only those.
    #[test]
    fn development_tools_stay_out_of_production() {
        assert!(!Image::PRODUCTION.programs.iter().any(|name| is_development_crate(name)));
        assert!(Image::TOOLS.programs.iter().all(|name| is_development_crate(name)));
    }

    /// Exactly one compose service builds each image. Compose v2 builds in parallel, and fails on a repeated tag.
    #[test]
    fn compose_builds_each_image_once() {
        let path = Workspace::find().unwrap().path("compose/compose.yaml");
        let text = std::fs::read_to_string(path).unwrap();
        let (templates, services) = text.split_once("\nservices:\n").unwrap();
        assert!(
            !templates.contains(" build:"),
            "every user of a template inherits its `build`"
        );
        assert_eq!(services.matches(" build:").count(), Image::ALL.len());
        for image in Image::ALL {
            assert!(services.contains(&format!("target: {} }}", image.stage)), "{image:?}");
        }
    }
}
