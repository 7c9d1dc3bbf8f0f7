//! The images that the charts' pods run.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use bloodraven_chaos::environment::tools_image;
use bloodraven_server_binaries::{Series, SilentProgress, files, install_mysql_series, run, s3_server, static_shell};
use bloodraven_tasks::Workspace;

use super::local::Machine;

/// The MySQL image of `cargo xtask images --from-packages`.
const MYSQL: &str = "mysql:9.7";
/// The same image with a shell, which the public image has and the chart needs.
const MYSQL_WITH_SHELL: &str = "bloodraven-cluster/mysql:9.7";
/// The public image of the release series from which the test upgrades.
pub(super) const OLDER_MYSQL: &str = "mysql:8.4";
/// Its stand-in: the later image, with MySQL 8.4 first on the search path.
const OLDER_MYSQL_STAND_IN: &str = "bloodraven-cluster/mysql:8.4";
const VALKEY: &str = "valkey/valkey:9.1";
const VALKEY_WITH_SHELL: &str = "bloodraven-cluster/valkey:9.1";
const S3_SERVER: &str = "bloodraven-cluster/s3:1";
/// The commands that the chart's scripts call.
const COMMANDS: [&str; 7] = ["cat", "dd", "rm", "sh", "sleep", "timeout", "wc"];

/// Image references. `None` selects the chart's default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Images {
    /// The image with all Bloodraven binaries.
    pub(super) bloodraven: Option<String>,
    /// The image of the chaos suite's clients.
    pub(super) tools: Option<String>,
    /// The image of the release from which the test upgrades.
    pub(super) older_bloodraven: Option<String>,
    pub(super) mysql: Option<String>,
    /// MySQL 8.4.
    pub(super) older_mysql: Option<String>,
    pub(super) nats: Option<String>,
    pub(super) valkey: Option<String>,
    /// The S3 server for backups. Only the local cluster has one.
    pub(super) s3: Option<String>,
    /// Whether upgrades leave the restarts to the test, which then checks each of their steps.
    pub(super) is_rolled_out_by_hand: bool,
}

impl Images {
    /// Returns the images that `cargo xtask images --from-packages` builds.
    ///
    /// # Errors
    /// When one is missing.
    pub(super) fn from_local_build(workspace: &Workspace, bloodraven: &str) -> anyhow::Result<Self> {
        let tools = tools_image(bloodraven);
        let images = [bloodraven, &tools, "nats:2", VALKEY, MYSQL];
        let inspected = run(
            "cluster",
            Command::new("docker")
                .args(["image", "inspect", "--format=."])
                .args(images),
        );
        inspected.context("the images are missing; build them with: cargo xtask images --from-packages")?;
        let mysql = with_shell(workspace, MYSQL, MYSQL_WITH_SHELL)?;
        let valkey = with_shell(workspace, VALKEY, VALKEY_WITH_SHELL)?;
        add_older_mysql(mysql)?;
        let [bloodraven, tools, nats, ..] = images.map(str::to_owned);
        Ok(Self {
            is_rolled_out_by_hand: false,
            bloodraven: Some(bloodraven),
            tools: Some(tools),
            older_bloodraven: None,
            mysql: Some(mysql.to_owned()),
            older_mysql: Some(OLDER_MYSQL_STAND_IN.to_owned()),
            nats: Some(nats),
            valkey: Some(valkey.to_owned()),
            s3: None,
        })
    }

    /// The values that select the images of the `bloodraven` chart.
    pub(super) fn controller_values(&self) -> Vec<String> {
        [
            helm_values("image", self.bloodraven.as_ref()),
            helm_values("nats.image", self.nats.as_ref()),
        ]
        .concat()
    }

    /// The values that select the images of the `mysql-group` chart, and let its pods fit on any node.
    pub(super) fn group_values(&self, mysql: Option<&String>) -> Vec<String> {
        let mut own = vec!["mysql.resources.requests.memory=256Mi".to_owned()];
        own.extend(
            self.is_rolled_out_by_hand
                .then(|| "rollout.afterUpgrade=false".to_owned()),
        );
        [
            helm_values("sidecar.image", self.bloodraven.as_ref()),
            helm_values("mysql.image", mysql),
            helm_values("cache.image", self.valkey.as_ref()),
            own,
        ]
        .concat()
    }

    /// Loads the images into the node, which has no registry access.
    ///
    /// # Errors
    /// When docker or the node fails.
    pub(super) fn load(&self, node: &Machine) -> anyhow::Result<()> {
        let images = [
            &self.bloodraven,
            &self.tools,
            &self.older_bloodraven,
            &self.mysql,
            &self.older_mysql,
            &self.nats,
            &self.valkey,
            &self.s3,
        ];
        let mut save = Command::new("docker")
            .args(["image", "save"])
            .args(images.into_iter().flatten())
            .stdout(Stdio::piped())
            .spawn()
            .context("starting docker image save")?;
        let archive = save.stdout.take().context("reading the images")?;
        let loaded = node.load_image(archive.into());
        if !save.wait().context("waiting for docker")?.success() {
            bail!("docker image save failed");
        }
        loaded
    }
}

/// Returns the image if it has a shell, and otherwise builds the `variant` with one. Docker's build cache makes later calls fast.
fn with_shell<'a>(workspace: &Workspace, image: &'a str, variant: &'a str) -> anyhow::Result<&'a str> {
    let has_shell = Command::new("docker")
        .args(["run", "--rm", "--pull=never", "--network=none", "--entrypoint=/bin/sh"])
        .args([image, "-c", "true"])
        .stderr(Stdio::null())
        .status();
    if has_shell.context("starting docker")?.success() {
        return Ok(image);
    }
    let context = workspace.programs().with_file_name("cluster-shell");
    files::remove_all(&context)?;
    let programs = context.join("bin");
    files::create_dir(&programs)?;
    std::fs::copy(static_shell()?, programs.join("busybox")).context("copying the shell")?;
    for command in COMMANDS {
        symlink("busybox", programs.join(command)).with_context(|| format!("linking {command}"))?;
    }
    files::write_private(
        &context.join("Dockerfile"),
        format!("FROM {image}\nCOPY bin/ /usr/bin/\n").as_bytes(),
    )?;
    build(variant, &context, &context.join("Dockerfile"))?;
    files::remove_all(&context)?;
    Ok(variant)
}

/// Builds the stand-in for MySQL 8.4 on top of `base`.
fn add_older_mysql(base: &str) -> anyhow::Result<()> {
    let root = install_mysql_series(Series::CHART, &SilentProgress)?;
    let dockerfile = root.with_file_name("8.4.Dockerfile");
    let instructions = format!(
        "FROM {base}\nCOPY lib/ /opt/mysql/lib/\nCOPY share/mysql/ /opt/mysql/share/mysql/\n\
         COPY bin/mysqld bin/mysql bin/mysqladmin /opt/mysql/bin/\nENV PATH=/opt/mysql/bin:$PATH\n"
    );
    files::write_private(&dockerfile, instructions.as_bytes())?;
    build(OLDER_MYSQL_STAND_IN, &root, &dockerfile)
}

/// Builds an image of the lab's S3 server, and returns its name. The MySQL image provides the C library.
pub(super) fn build_s3_server() -> anyhow::Result<String> {
    let program = s3_server()?;
    let context = program.parent().context("locating the S3 server")?;
    let dockerfile = context.with_file_name("Dockerfile");
    files::write_private(&dockerfile, format!("FROM {MYSQL}\nCOPY minio /usr/bin/\n").as_bytes())?;
    build(S3_SERVER, context, &dockerfile).map(|()| S3_SERVER.to_owned())
}

fn build(tag: &str, context: &Path, dockerfile: &Path) -> anyhow::Result<()> {
    // Use the legacy builder, which needs no Docker plugin.
    let mut build = Command::new("docker");
    build
        .env("DOCKER_BUILDKIT", "0")
        .args(["build", "--quiet", "--tag", tag, "--file"]);
    run("cluster", build.arg(dockerfile).arg(context))?;
    Ok(())
}

/// Returns the Helm values `<key>.repository` and `<key>.tag`.
fn helm_values(key: &str, image: Option<&String>) -> Vec<String> {
    let Some(image) = image else { return Vec::new() };
    // A registry's port has a colon too.
    let (repository, tag) = match image.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        Some(_) | None => (image.as_str(), "latest"),
    };
    vec![format!("{key}.repository={repository}"), format!("{key}.tag={tag}")]
}

#[cfg(test)]
mod tests {
    use super::helm_values;

    /// An image reference is split into repository and tag, even if its registry has a port.
    #[test]
    fn images_are_split_into_repository_and_tag() {
        let split = |image: &str| helm_values("image", Some(&image.to_owned()));
        assert_eq!(
            split("bloodraven:dev"),
            ["image.repository=bloodraven", "image.tag=dev"]
        );
        assert_eq!(
            split("host:5000/a/b:1"),
            ["image.repository=host:5000/a/b", "image.tag=1"]
        );
        assert_eq!(
            split("host:5000/a/b"),
            ["image.repository=host:5000/a/b", "image.tag=latest"]
        );
        assert!(helm_values("image", None).is_empty());
    }
}
