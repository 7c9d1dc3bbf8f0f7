//! The names of a release's files, in the output directory and after publication.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use bloodraven_server_binaries::files;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Release;

use crate::artifact::{self, VERSION};
use crate::package;
use crate::platform::Platform;

/// The checksums of the other assets, in the format of `sha256sum`.
pub(super) const CHECKSUMS: &str = "SHA256SUMS";

#[derive(Debug)]
pub(super) struct Layout {
    out: PathBuf,
    repository: String,
    registry: String,
}

impl Layout {
    pub(super) fn new(workspace: &Workspace, options: &Release) -> anyhow::Result<Self> {
        let default = || workspace.programs().with_file_name("dist").join(format!("v{VERSION}"));
        Ok(Self {
            out: options.out.clone().unwrap_or_else(default),
            repository: parse_repository(&options.repository)?,
            registry: parse_registry(&options.registry)?,
        })
    }

    /// The directory of the files to attach to the repository's release.
    pub(super) fn assets(&self) -> PathBuf {
        self.out.join("assets")
    }

    pub(super) fn asset(&self, name: &str) -> PathBuf {
        self.assets().join(name)
    }

    pub(super) fn sbom(&self, subject: &str, platform: Platform) -> PathBuf {
        self.asset(&format!("{subject}-{VERSION}-{platform}.cdx.json"))
    }

    pub(super) fn chart_file(&self, chart: &str) -> PathBuf {
        self.asset(&format!("{chart}-{VERSION}.tgz"))
    }

    /// The image's archive for `docker load`. It is not an asset, because users pull the image.
    pub(super) fn image_file(&self, platform: Platform) -> PathBuf {
        self.out.join(format!("images/bloodraven-{VERSION}-{platform}.tar"))
    }

    /// The platforms whose `build` step has left its results in the output directory.
    pub(super) fn built_platforms(&self) -> Vec<Platform> {
        let is_built = |platform: &Platform| {
            self.asset(&package::archive_name(*platform)).is_file()
                && (!platform.is_linux() || self.image_file(*platform).is_file())
        };
        Platform::ALL.into_iter().filter(is_built).collect()
    }

    pub(super) fn repository(&self) -> &str {
        &self.repository
    }

    pub(super) fn download_url(&self, asset: &str) -> String {
        format!("{}/releases/download/v{VERSION}/{asset}", self.repository)
    }

    pub(super) fn image_repository(&self) -> String {
        format!("{}/bloodraven", self.registry)
    }

    /// The charts have their own path, because one of them has the image's name and tag.
    pub(super) fn chart_registry(&self) -> String {
        format!("{}/charts", self.registry)
    }

    /// Whether the registry runs on this machine, in which case Docker and cosign use plain HTTP.
    pub(super) fn is_local_registry(&self) -> bool {
        matches!(self.registry.split([':', '/']).next(), Some("localhost" | "127.0.0.1"))
    }

    /// Calls `work` with an empty directory, and removes the directory afterwards.
    pub(super) fn with_scratch(&self, work: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let scratch = self.out.join(".scratch");
        files::remove_all(&scratch)?;
        files::create_dir(&scratch)?;
        let result = work(&scratch);
        files::remove_all(&scratch)?;
        result
    }

    /// Writes the checksum file and returns its content.
    pub(super) fn write_checksums(&self) -> anyhow::Result<String> {
        let sums = self.compute_checksums()?;
        artifact::write(&self.asset(CHECKSUMS), &sums)?;
        Ok(sums)
    }

    /// Returns the path of the checksum file, if it matches the assets.
    pub(super) fn verify_checksums(&self) -> anyhow::Result<PathBuf> {
        let path = self.asset(CHECKSUMS);
        let recorded = files::read_text(&path).context("the release has no checksums; run the step `assemble`")?;
        ensure!(
            recorded == self.compute_checksums()?,
            "the assets have changed since {} was written; run the step `assemble` again",
            path.display()
        );
        Ok(path)
    }

    fn compute_checksums(&self) -> anyhow::Result<String> {
        let assets = self.assets();
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&assets).with_context(|| format!("reading {}", assets.display()))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        // The signature's name starts with that of the checksum file.
        names.retain(|name| !name.starts_with(CHECKSUMS));
        names.sort();
        let line = |name: &String| Ok(format!("{}  {name}\n", artifact::sha256(&assets.join(name))?));
        names.iter().map(line).collect()
    }
}

/// The name that `docker load` gives to a platform's image.
pub(super) fn local_image(platform: Platform) -> String {
    format!("bloodraven:{VERSION}-{}", platform.architecture())
}

fn parse_repository(url: &str) -> anyhow::Result<String> {
    let url = url.trim_end_matches('/');
    ensure!(
        url.starts_with("https://") || url.starts_with("http://"),
        "--repository {url:?} is not a URL; pass the repository's home page, such as https://git.example.com/team/bloodraven"
    );
    Ok(url.trim_end_matches(".git").to_owned())
}

fn parse_registry(prefix: &str) -> anyhow::Result<String> {
    // Image names are lower case, but the name of a repository's owner need not be.
    let registry = prefix.trim_end_matches('/').to_ascii_lowercase();
    let host = registry.split('/').next().unwrap_or_default();
    let is_name = |part: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|next| next.is_ascii_alphanumeric() || "._-".contains(next))
    };
    ensure!(
        // Docker would resolve any other first component on its default registry, and Helm would not.
        (host.contains(['.', ':']) || host == "localhost")
            && host.split(':').all(is_name)
            && registry.split('/').skip(1).all(is_name),
        "--registry {prefix:?} must be a host with an optional port and path, such as registry.example.com/team"
    );
    Ok(registry)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A registry is normalised to the spelling that image references require.
    #[test]
    fn registry_is_lower_case() {
        assert_eq!(parse_registry("r.example.com/Team/").unwrap(), "r.example.com/team");
        assert_eq!(parse_registry("localhost:5000").unwrap(), "localhost:5000");
    }

    /// A registry with a scheme, a tag or no host is rejected.
    #[test]
    fn malformed_registry_is_rejected() {
        for registry in [
            "",
            "team",
            "oci://r.example.com",
            "r.example.com/team:1",
            "r.example.com/a b",
        ] {
            assert!(parse_registry(registry).is_err(), "{registry}");
        }
    }

    /// A repository must be a web address, because Krew downloads the archives from it.
    #[test]
    fn repository_is_a_web_address() {
        let url = parse_repository("https://git.example.com/a/b.git").unwrap();
        assert_eq!(url, "https://git.example.com/a/b");
        assert!(parse_repository("a/b").is_err());
    }

    /// An asset that is changed or added after `assemble` invalidates the checksums.
    #[test]
    fn checksums_cover_every_asset() {
        let out = tempfile::tempdir().unwrap();
        let layout = Layout {
            out: out.path().to_owned(),
            repository: String::new(),
            registry: String::new(),
        };
        for name in ["first", "second"] {
            artifact::write(&layout.asset("first"), "old").unwrap();
            layout.write_checksums().unwrap();
            layout.verify_checksums().unwrap();
            artifact::write(&layout.asset(name), "new").unwrap();
            assert!(layout.verify_checksums().is_err(), "{name}");
        }
    }
}
