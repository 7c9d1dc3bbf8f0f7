//! Runs the Docker client, and reads the image's runtime configuration from the Dockerfile.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_server_binaries::{files, run};
use bloodraven_tasks::Workspace;
use serde_json::{Map, Value};

const DOCKERFILE: &str = "compose/Dockerfile";
/// The runtime configuration fields to keep. Docker adds others.
const CONFIGURATION: [&str; 9] = [
    "User",
    "Env",
    "Entrypoint",
    "Cmd",
    "WorkingDir",
    "Labels",
    "ExposedPorts",
    "Volumes",
    "StopSignal",
];

/// The source revision and timestamp of the image.
pub(super) struct Origin {
    /// `SOURCE_DATE_EPOCH`, else the time of the last commit, in seconds since the Unix epoch.
    pub(super) created: u64,
    revision: String,
}

impl Origin {
    pub(super) fn of(workspace: &Workspace) -> anyhow::Result<Self> {
        let git = |arguments: &[&str]| {
            run(
                "images",
                Command::new("git").args(arguments).current_dir(workspace.root()),
            )
        };
        let created = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(text) => text,
            // A checkout without Git history has no commit time.
            Err(_) => git(&["log", "-1", "--format=%ct"]).unwrap_or_else(|_| "0".to_owned()),
        };
        let created = created.trim().parse();
        Ok(Self {
            created: created.context("SOURCE_DATE_EPOCH must be a number of seconds since the Unix epoch")?,
            revision: git(&["rev-parse", "HEAD"]).map_or_else(|_| "unknown".to_owned(), |text| text.trim().to_owned()),
        })
    }
}

/// Fails early if Docker is not available.
pub(crate) fn check() -> anyhow::Result<()> {
    match Command::new("docker")
        .args(["version", "--format", "{{.Server.Version}}"])
        .output()
    {
        Err(_) => {
            bail!("docker is not installed, but is required to build images (https://docs.docker.com/engine/install)")
        }
        Ok(output) if !output.status.success() => {
            bail!(
                "cannot reach the Docker daemon: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )
        }
        Ok(_) => Ok(()),
    }
}

/// Runs `docker` and returns its standard output.
pub(crate) fn output<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
    Ok(run("images", Command::new("docker").args(arguments))?)
}

/// Loads an image archive into Docker.
pub(crate) fn load(file: &Path) -> anyhow::Result<()> {
    output(["load".as_ref(), "--input".as_ref(), file.as_os_str()]).map(drop)
}

/// Formats a Unix timestamp as RFC 3339, as image metadata requires.
pub(super) fn date(seconds: u64) -> anyhow::Result<String> {
    let mut date = Command::new("date");
    let text = run(
        "images",
        date.args(["--utc", &format!("--date=@{seconds}"), "+%Y-%m-%dT%H:%M:%SZ"]),
    )?;
    Ok(text.trim().to_owned())
}

/// Returns one stage of the Dockerfile as a Dockerfile of its own, which copies an empty file instead of the binaries.
fn without_files(dockerfile: &str, stage: &str) -> anyhow::Result<String> {
    let (_, rest) = dockerfile
        .split_once(&format!("\nFROM scratch AS {stage}\n"))
        .with_context(|| format!("{DOCKERFILE} has no line `FROM scratch AS {stage}`"))?;
    let body = rest.split("\nFROM ").next().unwrap_or(rest);
    let body = body.replace(&format!("COPY --from=build /image/{stage}/ /"), "COPY empty /");
    Ok(format!("FROM scratch\n{body}"))
}

/// Returns the runtime configuration of one of the Dockerfile's stages, by building that stage without its files and
/// inspecting the result.
pub(super) fn stage_config(
    workspace: &Workspace,
    stage: &str,
    origin: &Origin,
    scratch: &Path,
) -> anyhow::Result<Value> {
    let dockerfile = without_files(&files::read_text(&workspace.path(DOCKERFILE))?, stage)?;
    let dir = scratch.join("stage");
    files::create_dir(&dir)?;
    files::write_private(&dir.join("empty"), b"")?;
    files::write_private(&dir.join("Dockerfile"), dockerfile.as_bytes())?;
    let mut build = Command::new("docker");
    build.args([
        "build",
        "--quiet",
        "--build-arg",
        &format!("REVISION={}", origin.revision),
    ]);
    let id = run("images", build.arg(&dir))?;
    let inspected = output(["image", "inspect", "--format", "{{json .Config}}", id.trim()])?;
    // Remove the temporary image. This fails harmlessly if another build still uses it.
    let _ = output(["image", "rm", id.trim()]);
    let inspected: Map<String, Value> =
        serde_json::from_str(&inspected).context("reading the image's configuration")?;
    let kept = inspected
        .into_iter()
        .filter(|(name, value)| CONFIGURATION.contains(&name.as_str()) && !value.is_null());
    Ok(Value::Object(kept.collect()))
}

#[cfg(test)]
mod tests {
    use super::without_files;
    use crate::images::Image;

    const DOCKERFILE: &str = include_str!("../../../../../compose/Dockerfile");

    /// Each image's stage can be built without the build stage and without the other image.
    #[test]
    fn stages_stand_alone() {
        for image in Image::ALL {
            let stage = without_files(DOCKERFILE, image.stage).unwrap();
            assert_eq!(stage.matches("FROM ").count(), 1, "{stage}");
            assert!(stage.contains("COPY empty /") && !stage.contains("--from"), "{stage}");
        }
    }

    /// `docker build` without `--target` builds the last stage, which must be the production image.
    #[test]
    fn production_is_the_default_target() {
        let last = DOCKERFILE.lines().rfind(|line| line.starts_with("FROM "));
        assert_eq!(last, Some("FROM scratch AS production"));
    }

    /// Only downloads are cached. All clones on a machine share cache mounts, so compiled code would leak between them.
    #[test]
    fn compiled_code_is_not_cached() {
        let mounts = DOCKERFILE.split_whitespace().filter(|word| word.contains("type=cache"));
        let targets = mounts.flat_map(|mount| mount.split(',').filter_map(|option| option.strip_prefix("target=")));
        assert_eq!(targets.collect::<Vec<_>>(), ["/usr/local/cargo/registry"]);
    }
}
