//! Builds image archives for `docker load`. They are reproducible: names are sorted, and owners and times are fixed.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{files, run};
use serde_json::{Value, json};

use super::docker;

/// An image.
pub(super) struct Archive<'a> {
    /// The image's name and tag.
    pub(super) name: &'a str,
    /// The layers, lowest first.
    pub(super) layers: Vec<Layer>,
    /// The runtime configuration, as `docker image inspect` shows it.
    pub(super) config: Value,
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

impl Archive<'_> {
    /// Builds the archive in `folder` and loads it into Docker, unless Docker already has an identical image.
    pub(super) fn load(&self, folder: &Path) -> anyhow::Result<()> {
        files::remove_all(folder)?;
        files::create_dir(folder)?;
        let mut names = Vec::new();
        for (number, layer) in self.layers.iter().enumerate() {
            let name = format!("{number}.tar");
            layer.pack(&folder.join(&name), self.created)?;
            names.push(name);
        }
        let sums = names
            .iter()
            .map(|name| sum(folder, name))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let diffs: Vec<String> = sums.iter().map(|sum| format!("sha256:{sum}")).collect();
        let created = docker::date(self.created)?;
        let history: Vec<Value> = names
            .iter()
            .map(|_| json!({ "created": created, "created_by": "cargo xtask images" }))
            .collect();
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "created": created,
            "config": self.config,
            "rootfs": { "type": "layers", "diff_ids": diffs },
            "history": history,
        });
        files::write_private(&folder.join("config.json"), config.to_string().as_bytes())?;
        let id = sum(folder, "config.json")?;
        if docker::output(["image", "inspect", "--format", "{{.Id}}", &format!("sha256:{id}")]).is_ok() {
            docker::output(["tag", &format!("sha256:{id}"), self.name])?;
        } else {
            self.import(folder, &id, &names)?;
        }
        let size = docker::output(["image", "inspect", "--format", "{{.Size}}", self.name])?;
        let megabytes = size.trim().parse::<u64>().unwrap_or_default() / 1_000_000;
        println!("{}  sha256:{id}  {megabytes} MB", self.name);
        files::remove_all(folder)?;
        Ok(())
    }

    fn import(&self, folder: &Path, id: &str, layers: &[String]) -> anyhow::Result<()> {
        let config = format!("{id}.json");
        std::fs::rename(folder.join("config.json"), folder.join(&config))
            .context("renaming the image configuration")?;
        let manifest = json!([{ "Config": config, "RepoTags": [self.name], "Layers": layers }]);
        files::write_private(&folder.join("manifest.json"), manifest.to_string().as_bytes())?;
        let image = folder.join("image.tar");
        let mut tar = Command::new("tar");
        tar.arg("--create")
            .arg("--file")
            .arg(&image)
            .arg("--directory")
            .arg(folder);
        run("images", tar.args(["manifest.json", &config]).args(layers))?;
        docker::output(["load".as_ref(), "--input".as_ref(), image.as_os_str()])?;
        Ok(())
    }
}

fn sum(folder: &Path, name: &str) -> anyhow::Result<String> {
    let stdout = run("images", Command::new("sha256sum").arg(name).current_dir(folder))?;
    let sum = stdout
        .split_whitespace()
        .next()
        .context("sha256sum printed no checksum")?;
    Ok(sum.to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime};

    use super::{Layer, sum};
    use crate::images::tree::open_to_all;

    /// A layer does not depend on the files' modification times, creation order or umask.
    #[test]
    fn a_layer_depends_on_its_content_alone() {
        let packed = |names: [&str; 3], second: u64, mode: u32| {
            let folder = tempfile::tempdir().unwrap();
            let root = folder.path().join("root");
            fs::create_dir(&root).unwrap();
            fs::set_permissions(&root, Permissions::from_mode(mode)).unwrap();
            for name in names {
                let file = File::create(root.join(name)).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second))
                    .unwrap();
            }
            open_to_all(&root).unwrap();
            Layer::of_root(root).pack(&folder.path().join("0.tar"), 1).unwrap();
            sum(folder.path(), "0.tar").unwrap()
        };
        let first = packed(["a", "b", "c"], 100, 0o755);
        assert_eq!(first, packed(["c", "a", "b"], 200, 0o700));
        assert_ne!(first, packed(["a", "b", "d"], 100, 0o755));
    }
}
