//! Builds image archives for `docker load`. They are reproducible: names are sorted, and owners and times are fixed.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{files, run};
use serde_json::{Value, json};

use super::docker;
use crate::artifact::sha256;
use crate::platform::Platform;

/// An image.
pub(crate) struct Archive {
    /// The image's name and tag.
    pub(super) name: String,
    /// The layers, lowest first.
    pub(super) layers: Vec<Layer>,
    /// The runtime configuration, as `docker image inspect` shows it.
    pub(crate) config: Value,
    /// The timestamp of the sources, in seconds since the Unix epoch.
    pub(super) created: u64,
}

/// One layer.
pub(super) struct Layer {
    /// The directory that becomes the image's root.
    pub(super) root: PathBuf,
    /// The path under `root` to include.
    pub(super) content: &'static str,
    /// The user and group ID of all files.
    pub(super) owner: u32,
    /// Patterns to exclude.
    pub(super) left_out: &'static [&'static str],
}

impl Layer {
    /// Everything in a directory, owned by root.
    pub(super) const fn of_root(root: PathBuf) -> Self {
        Self {
            root,
            content: ".",
            owner: 0,
            left_out: &[],
        }
    }

    fn pack(&self, archive: &Path, created: u64) -> anyhow::Result<()> {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--format=gnu", "--numeric-owner"])
            .arg(format!("--owner={}", self.owner))
            .arg(format!("--group={}", self.owner))
            .arg(format!("--mtime=@{created}"))
            .args(self.left_out.iter().map(|path| format!("--exclude={path}")))
            .arg("--file")
            .arg(archive)
            .arg("--directory")
            .arg(&self.root)
            .arg(self.content);
        run("images", &mut tar)?;
        Ok(())
    }
}

impl Archive {
    /// Loads the image into Docker, unless Docker already has an identical one. `scratch` is removed afterwards.
    pub(super) fn load(&self, scratch: &Path) -> anyhow::Result<()> {
        let id = self.write_parts(scratch)?;
        let reference = format!("sha256:{id}");
        if docker::output(["image", "inspect", "--format", "{{.Id}}", &reference]).is_ok() {
            docker::output(["tag", &reference, &self.name])?;
        } else {
            let file = scratch.join("image.tar");
            self.pack(scratch, &id, &file)?;
            docker::load(&file)?;
        }
        let size = docker::output(["image", "inspect", "--format", "{{.Size}}", &self.name])?;
        let megabytes = size.trim().parse::<u64>().unwrap_or_default() / 1_000_000;
        println!("{}  {reference}  {megabytes} MB", self.name);
        Ok(files::remove_all(scratch)?)
    }

    /// Writes the image to `file`. `scratch` is removed afterwards.
    pub(crate) fn save(&self, scratch: &Path, file: &Path) -> anyhow::Result<()> {
        let id = self.write_parts(scratch)?;
        if let Some(directory) = file.parent() {
            files::create_dir(directory)?;
        }
        self.pack(scratch, &id, file)?;
        Ok(files::remove_all(scratch)?)
    }

    fn layer_names(&self) -> Vec<String> {
        (0..self.layers.len()).map(|number| format!("{number}.tar")).collect()
    }

    /// Writes the layers and the configuration to `scratch`, and returns the image's ID.
    fn write_parts(&self, scratch: &Path) -> anyhow::Result<String> {
        files::remove_all(scratch)?;
        files::create_dir(scratch)?;
        let mut diffs = Vec::new();
        for (layer, name) in self.layers.iter().zip(self.layer_names()) {
            let file = scratch.join(name);
            layer.pack(&file, self.created)?;
            diffs.push(format!("sha256:{}", sha256(&file)?));
        }
        let created = docker::date(self.created)?;
        let history = vec![json!({ "created": created, "created_by": "cargo xtask images" }); diffs.len()];
        let config = json!({
            "architecture": Platform::HOST.architecture(),
            "os": "linux",
            "created": created,
            "config": self.config,
            "rootfs": { "type": "layers", "diff_ids": diffs },
            "history": history,
        });
        let file = scratch.join("config.json");
        files::write_private(&file, config.to_string().as_bytes())?;
        let id = sha256(&file)?;
        std::fs::rename(file, scratch.join(format!("{id}.json"))).context("renaming the image configuration")?;
        Ok(id)
    }

    fn pack(&self, scratch: &Path, id: &str, file: &Path) -> anyhow::Result<()> {
        let (config, layers) = (format!("{id}.json"), self.layer_names());
        let manifest = json!([{ "Config": config, "RepoTags": [self.name], "Layers": layers }]);
        files::write_private(&scratch.join("manifest.json"), manifest.to_string().as_bytes())?;
        let mut tar = Command::new("tar");
        tar.arg("--create")
            .arg("--file")
            .arg(file)
            .arg("--directory")
            .arg(scratch);
        run("images", tar.args(["manifest.json", &config]).args(layers))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime};

    use super::{Layer, sha256};
    use crate::images::tree::open_to_all;

    /// A layer does not depend on the files' modification times, creation order or umask.
    #[test]
    fn a_layer_depends_on_its_content_alone() {
        let packed = |names: [&str; 3], second: u64, mode: u32| {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path().join("root");
            fs::create_dir(&root).unwrap();
            fs::set_permissions(&root, Permissions::from_mode(mode)).unwrap();
            for name in names {
                let file = File::create(root.join(name)).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second))
                    .unwrap();
            }
            open_to_all(&root).unwrap();
            Layer::of_root(root).pack(&dir.path().join("0.tar"), 1).unwrap();
            sha256(&dir.path().join("0.tar")).unwrap()
        };
        let first = packed(["a", "b", "c"], 100, 0o755);
        assert_eq!(first, packed(["c", "a", "b"], 200, 0o700));
        assert_ne!(first, packed(["a", "b", "d"], 100, 0o755));
    }
}
