//! Runs the commands of the manual's pages, as a reader does who pastes them into a shell.
//!
//! Only the namespace and the addresses are replaced. A function named `helm` adds what the test's cluster needs, such as its images.

use std::cell::RefCell;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::files;

use super::client::{Client, value_flags};

/// The namespace in the manual's examples.
const NAMESPACE: &str = "shop";
/// `age-keygen --output FILE` gets the key that the test has generated, because age may not be installed.
const PRELUDE: &str = r#"
helm() {
    case "$*" in
        upgrade*charts/bloodraven*) command helm "$@" $CONTROLLER_FLAGS ;;
        upgrade*charts/mysql-group*) command helm "$@" $GROUP_FLAGS --timeout=10m ;;
        *) command helm "$@" ;;
    esac
}
age-keygen() { cp generated.key "$2"; }
"#;

/// A page's path below `k8s/docs`, and one of its headings.
#[derive(Clone, Copy)]
pub(super) struct Section(pub(super) &'static str, pub(super) &'static str);

/// The reader's working directory.
pub(super) struct Manual<'a> {
    client: &'a Client,
    directory: PathBuf,
    controller_flags: RefCell<Vec<String>>,
    group_flags: RefCell<Vec<String>>,
    replacements: RefCell<Vec<(&'static str, String)>>,
    preamble: RefCell<String>,
}

impl<'a> Manual<'a> {
    pub(super) fn open(client: &'a Client) -> anyhow::Result<Self> {
        let directory = client.plugin.with_file_name(format!("manual-{}", std::process::id()));
        files::remove_all(&directory)?;
        files::create_dir(&directory.join("bin"))?;
        let k8s = client.charts.parent().context("locating the manual")?;
        for (target, name) in [
            (k8s, "k8s"),
            (&client.helm, "bin/helm"),
            (&client.kubectl, "bin/kubectl"),
            (&client.plugin, "bin/kubectl-bloodraven"),
        ] {
            symlink(target, directory.join(name)).with_context(|| format!("linking {name}"))?;
        }
        Ok(Self {
            client,
            directory,
            controller_flags: RefCell::default(),
            group_flags: RefCell::default(),
            replacements: RefCell::new(vec![(NAMESPACE, client.namespace.clone())]),
            preamble: RefCell::default(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Replaces a text in all later commands and values.
    pub(super) fn replace(&self, text: &'static str, by: String) {
        let mut replacements = self.replacements.borrow_mut();
        replacements.retain(|(known, _)| *known != text);
        replacements.push((text, by));
    }

    /// Runs this script before each later block, for what a reader's shell would remember.
    pub(super) fn remember(&self, script: &str) {
        self.preamble.borrow_mut().push_str(&format!("{script}\n"));
    }

    /// Adds values to every later upgrade of the controllers.
    pub(super) fn set_controller_values(&self, values: &[String]) {
        self.controller_flags.borrow_mut().extend(value_flags(values));
    }

    /// Adds values to every later upgrade of the group.
    pub(super) fn set_group_values(&self, values: &[impl AsRef<str>]) {
        self.group_flags.borrow_mut().extend(value_flags(values));
    }

    /// Adds values to the upgrades of the group that `action` runs.
    pub(super) fn with_group_values<T>(&self, values: &[&str], action: impl FnOnce() -> T) -> T {
        let before = self.group_flags.borrow().clone();
        self.set_group_values(values);
        let outcome = action();
        self.group_flags.replace(before);
        outcome
    }

    /// Adds the values that a section tells the reader to merge into the group's file.
    pub(super) fn merge_values(&self, section: Section) -> anyhow::Result<()> {
        self.merge(section, "group", &self.group_flags)
    }

    /// Adds the values that a section tells the reader to merge into the controllers' file.
    pub(super) fn merge_controller_values(&self, section: Section) -> anyhow::Result<()> {
        self.merge(section, "controllers", &self.controller_flags)
    }

    fn merge(&self, section: Section, release: &str, flags: &RefCell<Vec<String>>) -> anyhow::Result<()> {
        flags.borrow_mut().push(self.write_values(section, release)?);
        Ok(())
    }

    /// Writes a section's values into a file, and returns Helm's flag for it.
    pub(super) fn write_values(&self, section: Section, release: &str) -> anyhow::Result<String> {
        let file = self
            .directory
            .join(format!("{}-{release}.yaml", section.0.replace('/', "-")));
        files::write_private(&file, self.read(section, "yaml")?.concat().as_bytes())?;
        Ok(format!("--values={}", file.display()))
    }

    /// Runs all of a section's commands, and returns their output.
    pub(super) fn run(&self, section: Section) -> anyhow::Result<String> {
        self.execute(&self.read(section, "sh")?.concat(), "")
    }

    /// Runs one of a section's code blocks, counted from 0, with `input` as its standard input.
    pub(super) fn run_block(&self, section: Section, index: usize, input: &str) -> anyhow::Result<String> {
        let blocks = self.read(section, "sh")?;
        let block = blocks.get(index);
        self.execute(
            block.with_context(|| format!("{:?} has no block {index}", section.1))?,
            input,
        )
    }

    pub(super) fn read(&self, Section(page, heading): Section, language: &str) -> anyhow::Result<Vec<String>> {
        let text = files::read_text(&self.directory.join("k8s/docs").join(page))?;
        let blocks = code_blocks(&text, heading, language);
        ensure!(!blocks.is_empty(), "{page} has no {language} block under {heading:?}");
        let replacements = self.replacements.borrow();
        let adapt = |block: String| {
            replacements
                .iter()
                .fold(block, |block, (text, by)| block.replace(text, by))
        };
        Ok(blocks.into_iter().map(adapt).collect())
    }

    fn execute(&self, script: &str, input: &str) -> anyhow::Result<String> {
        // A new copy each time, so that no page depends on the default namespace that an earlier one has set.
        let kubeconfig = self.directory.join("kubeconfig");
        let view = ["config", "view", "--minify", "--flatten"];
        files::write_private(&kubeconfig, self.client.kubectl(&view)?.as_bytes())?;
        let (reader, mut writer) = std::io::pipe().context("creating a pipe")?;
        writer.write_all(input.as_bytes())?;
        drop(writer);
        let search_path = std::env::var("PATH").unwrap_or_default();
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c"])
            .arg([PRELUDE, &self.preamble.borrow(), script].concat())
            .current_dir(&self.directory)
            .env("KUBECONFIG", kubeconfig)
            .env(
                "PATH",
                format!("{}:{search_path}", self.directory.join("bin").display()),
            )
            .env("CONTROLLER_FLAGS", self.controller_flags.borrow().join(" "))
            .env("GROUP_FLAGS", self.group_flags.borrow().join(" "))
            .stdin(reader)
            .output()
            .context("starting bash")?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "these commands of the manual failed:\n{script}\n{text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(text)
    }
}

impl Drop for Manual<'_> {
    fn drop(&mut self) {
        // The directory has a copy of the kubeconfig. A failure here must not hide the test's result.
        let _ = files::remove_all(&self.directory);
    }
}

/// The code blocks in `language` between a heading and the next one. Blocks in a list lose their indentation.
fn code_blocks(page: &str, heading: &str, language: &str) -> Vec<String> {
    let (mut blocks, mut is_in_section) = (Vec::new(), false);
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some((indent, found)) = line.split_once("```") {
            let body = lines.by_ref().take_while(|line| line.trim() != "```");
            let body = body.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]);
            let body: String = body.collect();
            blocks.extend((is_in_section && found == language).then_some(body));
        } else if line.starts_with('#') {
            is_in_section = line.trim_start_matches(['#', ' ']) == heading;
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::code_blocks;

    /// Only the section's blocks of one language are read, and a comment in a block does not end the section.
    #[test]
    fn blocks_belong_to_their_section() {
        let page =
            "## A\n```sh\n# B\na\n```\n```yaml\nb: 1\n```\n1. Then:\n   ```sh\n   c\n   ```\n## B\n```sh\nd\n```\n";
        assert_eq!(code_blocks(page, "A", "sh"), ["# B\na\n", "c\n"]);
        assert_eq!(code_blocks(page, "B", "sh"), ["d\n"]);
    }
}
