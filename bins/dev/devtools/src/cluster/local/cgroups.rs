//! The node's cgroup subtree, under which its kubelet and containers create their cgroups. Both cgroup v1 and v2 are
//! supported.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use bloodraven_server_binaries::files;

use super::init::mount;

/// A cgroup hierarchy mounted on the host.
struct Hierarchy {
    dir: PathBuf,
    is_unified: bool,
    /// The mount options: the hierarchy's controllers or name.
    options: String,
}

/// Moves this process and its future children into the cgroup `name`, which becomes the root of the next cgroup
/// namespace.
pub(super) fn enter(name: &str) -> anyhow::Result<()> {
    for hierarchy in hierarchies()? {
        let group = hierarchy.dir.join(name);
        files::create_dir(&group)?;
        if hierarchy.options.split(',').any(|option| option == "cpuset") {
            inherit_cpuset(&hierarchy.dir, &group)?;
        }
        // Otherwise, during a concurrent build, the whole node would get the CPU share of a single process.
        let weight = if hierarchy.is_unified {
            ("cpu.weight", "400")
        } else {
            ("cpu.shares", "4096")
        };
        if group.join(weight.0).exists() {
            fs::write(group.join(weight.0), weight.1).with_context(|| format!("writing {}", weight.0))?;
        }
        join(&group)?;
    }
    Ok(())
}

/// Mounts the hierarchies again, as seen from inside the cgroup namespace.
pub(super) fn mount_own(target: &Path) -> anyhow::Result<()> {
    let found = hierarchies()?;
    if matches!(found.as_slice(), [Hierarchy { is_unified: true, .. }]) {
        mount(&["-t", "cgroup2", "node", &target.display().to_string()])?;
        // In cgroup v2, a cgroup that contains processes cannot enable controllers for its children.
        let system = target.join("system");
        files::create_dir(&system)?;
        return join(&system);
    }
    mount(&["-t", "tmpfs", "-o", "mode=755", "node", &target.display().to_string()])?;
    for hierarchy in found {
        let dir = target.join(hierarchy.dir.file_name().unwrap_or_default());
        files::create_dir(&dir)?;
        let dir = dir.display().to_string();
        if hierarchy.is_unified {
            mount(&["-t", "cgroup2", "node", &dir])?;
        } else {
            mount(&["-t", "cgroup", "-o", &hierarchy.options, "node", &dir])?;
        }
    }
    Ok(())
}

/// Suspends or resumes the processes of the cgroup `name`.
pub(super) fn set_frozen(name: &str, is_frozen: bool) -> anyhow::Result<()> {
    let (v1, v2) = if is_frozen { ("FROZEN", "1") } else { ("THAWED", "0") };
    write_setting(name, [("freezer.state", v1), ("cgroup.freeze", v2)])
}

/// Sets or removes the limit of the cgroup `name`, in percent of one core.
pub(super) fn limit_cpu(name: &str, percent: Option<u32>) -> anyhow::Result<()> {
    // The default period is 100,000 microseconds.
    let quota = percent.map(|percent| (percent * 1_000).to_string());
    let or = |unlimited| quota.as_deref().unwrap_or(unlimited);
    write_setting(name, [("cpu.cfs_quota_us", or("-1")), ("cpu.max", or("max"))])
}

/// Writes the first of the files that some hierarchy has.
fn write_setting(name: &str, alternatives: [(&str, &str); 2]) -> anyhow::Result<()> {
    let found = hierarchies()?;
    let (path, value) = alternatives
        .iter()
        .flat_map(|(file, value)| {
            found
                .iter()
                .map(move |hierarchy| (hierarchy.dir.join(name).join(file), value))
        })
        .find(|(path, _)| path.exists())
        .with_context(|| format!("the control group {name} has none of the settings {alternatives:?}"))?;
    fs::write(&path, value).with_context(|| format!("writing {}", path.display()))
}

/// Removes the cgroups called `name`, except those that still contain processes.
pub(super) fn remove(name: &str) -> anyhow::Result<()> {
    for hierarchy in hierarchies()? {
        remove_tree(&hierarchy.dir.join(name));
    }
    Ok(())
}

/// Whether a cgroup called `name` exists.
pub(super) fn exists(name: &str) -> anyhow::Result<bool> {
    Ok(hierarchies()?.iter().any(|hierarchy| hierarchy.dir.join(name).exists()))
}

fn remove_tree(group: &Path) {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path());
        }
    }
    // Removal fails while the cgroup contains processes; the caller retries.
    let _ = fs::remove_dir(group);
}

fn join(group: &Path) -> anyhow::Result<()> {
    fs::write(group.join("cgroup.procs"), std::process::id().to_string())
        .with_context(|| format!("entering the control group {}", group.display()))
}

/// Copies the parent's CPUs and memory nodes, because a new cpuset cgroup has none.
fn inherit_cpuset(parent: &Path, group: &Path) -> anyhow::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let value = fs::read_to_string(parent.join(file)).with_context(|| format!("reading {file}"))?;
        fs::write(group.join(file), value.trim()).with_context(|| format!("writing {file}"))?;
    }
    // Make child cgroups inherit them too.
    fs::write(group.join("cgroup.clone_children"), "1").context("writing cgroup.clone_children")
}

fn hierarchies() -> anyhow::Result<Vec<Hierarchy>> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").context("reading the mounts")?;
    Ok(mounts.lines().filter_map(hierarchy).collect())
}

/// Parses a `mountinfo` line: `30 23 0:26 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu`.
fn hierarchy(line: &str) -> Option<Hierarchy> {
    let (mount, file_system) = line.split_once(" - ")?;
    let mut file_system = file_system.split(' ');
    let kind = file_system.next()?;
    let options = file_system.nth(1)?;
    let is_unified = kind == "cgroup2";
    (is_unified || kind == "cgroup").then(|| Hierarchy {
        dir: PathBuf::from(mount.split(' ').nth(4).unwrap_or_default()),
        is_unified,
        options: options
            .split(',')
            .filter(|option| !["rw", "ro"].contains(option))
            .collect::<Vec<_>>()
            .join(","),
    })
}

#[cfg(test)]
mod tests {
    use super::hierarchy;

    /// Both v1 and v2 hierarchies are parsed, and other mounts are ignored.
    #[test]
    fn hierarchies_are_read() {
        let found =
            hierarchy("30 23 0:26 / /sys/fs/cgroup/cpu rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct").unwrap();
        assert_eq!(
            (found.dir.to_str(), found.options.as_str()),
            (Some("/sys/fs/cgroup/cpu"), "cpu,cpuacct")
        );
        assert!(!found.is_unified);
        assert!(
            hierarchy("24 23 0:21 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate")
                .unwrap()
                .is_unified
        );
        assert!(hierarchy("22 1 8:1 / / rw - ext4 /dev/sda1 rw").is_none());
    }
}
