//! Stand-ins for the compose file's public images, built from the lab's packages. They have the same names, binaries,
//! directories and users as the public images, but no shell or entrypoint script.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{
    ExtractedTree, Part, SilentProgress, files, install_myhostname, kube_binaries, mysql_template, nats_server, run,
};
use serde_json::{Value, json};

use super::archive::{Archive, Layer};
use super::{docker, tree};
use crate::artifact;

/// The lab parts that the stand-ins are built from.
pub(super) const PARTS: &[Part] = &[Part::Mysql, Part::Nats, Part::Kube, Part::Valkey];
/// The name of the MySQL image.
pub(super) const MYSQL: &str = "mysql:9.7";
/// Marks an image as a stand-in. The value identifies the packages that it was built from, and the `REVISION`.
const LABEL: &str = "org.bloodraven.stand-in";
/// Raise this when the stand-ins' files change, so that existing ones are built again.
const REVISION: u32 = 2;
/// The hosts of the public MySQL image, which is Oracle Linux 9. The same module stands in for those that such a system
/// lists for users.
const MYSQL_NAME_SERVICES: &str = "hosts: files dns myhostname\npasswd: files myhostname\n";
/// Users of the public images: mysqld's, and Valkey's.
const USERS: &str = "root:x:0:0:root:/root:/\nmysql:x:999:999:mysql:/var/lib/mysql:/\n";
const GROUPS: &str = "root:x:0:\nmysql:x:999:\n";
const USER: u32 = 999;
const SEARCH_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The configuration file of the public MySQL image.
const MYSQL_CONFIGURATION: &str = "\
[mysqld]
host-cache-size=0
skip-name-resolve
datadir=/var/lib/mysql
socket=/var/run/mysqld/mysqld.sock
secure-file-priv=/var/lib/mysql-files
pid-file=/var/run/mysqld/mysqld.pid
lc_messages_dir=/usr/share/mysql
character_sets_dir=/usr/share/mysql/charsets

[client]
socket=/var/run/mysqld/mysqld.sock

!includedir /etc/mysql/conf.d/
";

/// The layers of an image and its configuration.
type Contents = (Vec<Layer>, Value);

/// A locally built substitute for a public image.
#[derive(Clone, Copy)]
struct StandIn {
    name: &'static str,
    part: Part,
    /// Fills a directory with the upper layer, and returns the layers and the configuration.
    make: fn(&Path) -> anyhow::Result<Contents>,
}

const STAND_INS: [StandIn; 5] = [
    StandIn {
        name: MYSQL,
        part: Part::Mysql,
        make: mysql,
    },
    StandIn {
        name: "valkey/valkey:9.1",
        part: Part::Valkey,
        make: valkey,
    },
    StandIn {
        name: "nats:2",
        part: Part::Nats,
        make: nats,
    },
    StandIn {
        name: "registry.k8s.io/etcd:3.6.5-0",
        part: Part::Kube,
        make: etcd,
    },
    StandIn {
        name: "registry.k8s.io/kube-apiserver:v1.34.3",
        part: Part::Kube,
        make: api_server,
    },
];

/// Builds the missing or outdated stand-ins. A public image of the same name is never replaced.
pub(super) fn make(scratch: &Path) -> anyhow::Result<()> {
    for stand_in in STAND_INS {
        let label = format!("{{{{index .Config.Labels {LABEL:?}}}}}");
        let sums = files::read_text(&stand_in.part.dir().join("SHA256SUMS")).unwrap_or_default();
        let packages = sums.split_whitespace().next().unwrap_or("named by hand");
        let packages = format!("{packages} {REVISION}");
        match docker::output(["image", "inspect", "--format", &label, stand_in.name]) {
            Ok(of) if of.trim().is_empty() => {
                println!("{}  exists and is not a stand-in; keeping it", stand_in.name);
                continue;
            }
            Ok(of) if of.trim() == packages => {
                println!("{}  is up to date", stand_in.name);
                continue;
            }
            Ok(_) | Err(_) => {}
        }
        let dir = scratch.join("stand-in");
        files::remove_all(&dir)?;
        files::create_dir(&dir)?;
        let (layers, mut config) =
            (stand_in.make)(&dir).with_context(|| format!("building a stand-in for {}", stand_in.name))?;
        if let Some(fields) = config.as_object_mut() {
            fields.insert("Labels".to_owned(), json!({ LABEL: packages }));
        }
        let archive = Archive {
            name: stand_in.name.to_owned(),
            layers,
            config,
            created: 0,
        };
        archive.load(&scratch.join("archive"))?;
    }
    Ok(())
}

/// Adds the base files that Debian packages expect: the merged-/usr symlinks, and the users.
fn base(dir: &Path) -> anyhow::Result<()> {
    files::create_dir(&dir.join("var"))?;
    for name in ["bin", "sbin", "lib", "lib64"] {
        link(&format!("usr/{name}"), &dir.join(name))?;
    }
    link("../run", &dir.join("var/run"))?;
    artifact::write(&dir.join("etc/passwd"), USERS)?;
    artifact::write(&dir.join("etc/group"), GROUPS)?;
    artifact::write(&dir.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    tree::shared_dir(&dir.join("tmp"))
}

fn mysql(dir: &Path) -> anyhow::Result<Contents> {
    let (upper, data) = (dir.join("upper"), dir.join("data"));
    base(&upper)?;
    artifact::write(&upper.join("etc/my.cnf"), MYSQL_CONFIGURATION)?;
    artifact::write(&upper.join("etc/nsswitch.conf"), MYSQL_NAME_SERVICES)?;
    let module = upper.join("usr/lib/libnss_myhostname.so.2");
    artifact::copy(&install_myhostname(&SilentProgress)?, &module)?;
    tree::open_to_all(&upper.join("usr"))?;
    files::create_dir(&upper.join("etc/mysql/conf.d"))?;
    for name in ["run/mysqld", "var/lib/mysql-files"] {
        tree::shared_dir(&upper.join(name))?;
    }
    // The public image initialises its data directory on first start. The stand-in ships one, which Docker copies into
    // a new volume.
    let own = data.join("var/lib/mysql");
    files::create_dir(&own)?;
    let mut extract = Command::new("tar");
    extract
        .arg("--extract")
        .arg("--file")
        .arg(mysql_template()?)
        .arg("--directory")
        .arg(&own);
    run("images", &mut extract)?;
    let programs = Layer {
        root: ExtractedTree::of(Part::Mysql)?.path(""),
        content: "usr",
        owner: 0,
        left_out: &[
            "usr/lib/mysql/private",
            "usr/bin/mysqlbinlog",
            "usr/bin/mysqld_*",
            "usr/bin/mysqlshow",
        ],
    };
    let data = Layer {
        root: data,
        content: "var/lib/mysql",
        owner: USER,
        left_out: &[],
    };
    let config = json!({ "Env": [SEARCH_PATH], "User": "999:999", "Entrypoint": ["mysqld"], "Volumes": { "/var/lib/mysql": {} } });
    Ok((vec![programs, Layer::of_root(upper), data], config))
}

fn valkey(dir: &Path) -> anyhow::Result<Contents> {
    base(dir)?;
    tree::shared_dir(&dir.join("data"))?;
    let programs = Layer {
        root: ExtractedTree::of(Part::Valkey)?.path(""),
        content: "usr",
        owner: 0,
        left_out: &[],
    };
    let config = json!({ "Env": [SEARCH_PATH], "User": "999:999", "Cmd": ["valkey-server"], "WorkingDir": "/data" });
    Ok((vec![programs, Layer::of_root(dir.to_owned())], config))
}

fn nats(dir: &Path) -> anyhow::Result<Contents> {
    copy_binary(dir, nats_server()?, "nats-server")?;
    let config =
        json!({ "Env": [SEARCH_PATH], "Entrypoint": ["/nats-server"], "Cmd": ["--config", "nats-server.conf"] });
    Ok((vec![Layer::of_root(dir.to_owned())], config))
}

fn etcd(dir: &Path) -> anyhow::Result<Contents> {
    let [etcd, _] = kube_binaries()?;
    copy_binary(dir, etcd, "usr/local/bin/etcd")?;
    Ok((vec![Layer::of_root(dir.to_owned())], json!({ "Env": [SEARCH_PATH] })))
}

fn api_server(dir: &Path) -> anyhow::Result<Contents> {
    let [_, server] = kube_binaries()?;
    copy_binary(dir, server, "usr/local/bin/kube-apiserver")?;
    Ok((vec![Layer::of_root(dir.to_owned())], json!({ "Env": [SEARCH_PATH] })))
}

/// Copies one binary and the shared libraries that it needs.
fn copy_binary(dir: &Path, program: PathBuf, to: &str) -> anyhow::Result<()> {
    artifact::copy(&program, &dir.join(to))?;
    tree::shared_dir(&dir.join("tmp"))?;
    artifact::write(&dir.join("etc/passwd"), USERS)?;
    artifact::write(&dir.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    tree::copy_libraries(&[program], dir)
}

fn link(target: &str, path: &Path) -> anyhow::Result<()> {
    std::os::unix::fs::symlink(target, path).with_context(|| format!("linking {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::STAND_INS;

    /// The compose file's default images match the names of the stand-ins.
    #[test]
    fn the_compose_file_has_these_names() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compose/compose.yaml");
        let text = std::fs::read_to_string(file).unwrap();
        for stand_in in STAND_INS {
            assert!(
                text.contains(&format!(":-{}}}", stand_in.name)),
                "{} is not in {file}",
                stand_in.name
            );
        }
    }
}
