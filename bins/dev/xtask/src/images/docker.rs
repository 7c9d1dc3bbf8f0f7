//! Runs the Docker client, and reads the image's runtime configuration from the Dockerfile.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_server_binaries::{files, run};
use bloodraven_tasks::Workspace;
use serde_json::{Map, Value};

/// The Dockerfile, and the first line of its final stage.
const DOCKERFILE: &str = "compose/Dockerfile";
const FINAL_STAGE: &str = "\nFROM scratch\n";
/// The line of the final stage that copies the files.
const FILES: &str = "COPY --from=build /image/ /";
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
pub(super) fn check() -> anyhow::Result<()> {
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
pub(super) fn output<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
    Ok(run("images", Command::new("docker").args(arguments))?)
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

/// Returns the runtime configuration of the Dockerfile's final stage, by building that stage without its files and
/// inspecting the result.
pub(super) fn final_stage(workspace: &Workspace, origin: &Origin, scratch: &Path) -> anyhow::Result<Value> {
    let text = files::read_text(&workspace.path(DOCKERFILE))?;
    let (_, stage) = text
        .split_once(FINAL_STAGE)
        .with_context(|| format!("{DOCKERFILE} has no `FROM scratch` stage"))?;
    let folder = scratch.join("stage");
    files::create_dir(&folder)?;
    files::write_private(&folder.join("empty"), b"")?;
    let dockerfile = format!("{FINAL_STAGE}{}", stage.replace(FILES, "COPY empty /"));
    files::write_private(&folder.join("Dockerfile"), dockerfile.as_bytes())?;
    let mut build = Command::new("docker");
    build.args([
        "build",
        "--quiet",
        "--build-arg",
        &format!("REVISION={}", origin.revision),
    ]);
    let id = run("images", build.arg(&folder))?;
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
    /// The Dockerfile's version label matches the workspace, so a plain `docker build` is labelled correctly too.
    #[test]
    fn the_image_has_the_version_of_the_workspace() {
        let dockerfile = include_str!("../../../../../compose/Dockerfile");
        let label = format!("org.opencontainers.image.version=\"{}\"", env!("CARGO_PKG_VERSION"));
        assert!(dockerfile.contains(&label), "{label} is not in the Dockerfile");
    }
}
