//! The settings with which a server starts and restarts.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::objects::ApiServer;
use crate::pods::{TWO_SITES, find_option, render_objects, render_pods};
use crate::{charts, text};

const TYPO: &str = "mysql.settings.max_conections=500";
const REJECTION: &str = "mysqld did not start with the new settings\n";
/// Prints its settings, and fails if they have a typo. Otherwise it accepts connections until its state is as expected.
const MYSQLD: &str = r#"#!/bin/sh
settings="$(cat "${1#*=}")"; shift
for word; do settings="$settings|$word"; done
printf '%s' "$settings"
case $settings in *typo*) exit 1 ;; esac
echo $$ > started
for _ in $(seq 300); do
    if [ -e run/tried-settings ] && [ -e run/previous.cnf ] || grep -qsF -- "$EXPECTED" state/accepted-settings; then exit 0; fi
    sleep 0.1
done
exit 2
"#;
const MYSQLADMIN: &str = "#!/bin/sh\nkill -0 \"$(cat started)\"\n";

/// A changed setting changes no ConfigMap, so it reaches no pod that exists.
#[test]
fn a_setting_is_part_of_the_pod() {
    let config_maps = |values: &[&str]| {
        let mut objects = render_objects("mysql-group", values);
        objects.retain(|object| object["kind"] == "ConfigMap");
        objects
    };
    assert!(config_maps(&[]) == config_maps(&[TYPO]));
    assert!(
        render_pods("mysql-group", &[TYPO])[0]
            .to_string()
            .contains("max_conections = 500")
    );
}

/// A pod's files stay as they were when its init container runs again after a reboot.
#[test]
fn a_pod_copies_its_files_once() {
    let pod = &render_pods("mysql-group", &[])[0]["spec"];
    let directory = tempfile::tempdir().unwrap();
    let script = pod["initContainers"][0]["command"][2].as_str().unwrap();
    let script = script.replace("/etc/", &format!("{}/", directory.path().display()));
    for name in ["mysql-start", "mysql-start-source"] {
        std::fs::create_dir(directory.path().join(name)).unwrap();
    }
    for release in ["first", "second"] {
        std::fs::write(
            directory.path().join("mysql-start-source/start.sh"),
            format!("echo {release}"),
        )
        .unwrap();
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert_eq!(text(&output.stdout), "first\n", "{}", text(&output.stderr));
    }
}

/// An upgrade is refused while a pod of release 0.3.0 needs the ConfigMap that the upgrade would delete.
#[tokio::test]
async fn a_pod_of_an_unsupported_release_blocks_the_upgrade() {
    let server = ApiServer::up("earlier-files", Some(charts().join("../crds"))).await;
    let install = || server.install("orders", ["mysql-group", "shop"], &[]);
    install().unwrap();
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "mysql-orders-pdx-0", "namespace": "shop" },
        "spec": {
            "serviceAccountName": "mysql-orders",
            "containers": [{ "name": "mysql", "image": "mysql" }],
            "volumes": [{ "name": "run", "emptyDir": {} }, { "name": "start", "configMap": { "name": "mysql-orders" } }],
        },
    });
    server.apply(&pod.to_string(), &[]);
    let error = install().unwrap_err();
    assert!(
        error.contains("mysql-orders-pdx-0") && error.contains("upgrade to 0.4.0"),
        "{error}"
    );
    server.kubectl(&["-n=shop", "delete", "pod/mysql-orders-pdx-0"]);
    install().unwrap();
    server.lab.down().unwrap();
}

/// Starts the container once. Returns the settings that mysqld got, and the termination message.
fn start_container(directory: &Path, option: &str, argument: &str, id: u8) -> (String, String) {
    std::fs::write(directory.join("my.cnf"), option).unwrap();
    std::fs::write(directory.join("report"), "").unwrap();
    let output = Command::new("sh")
        .arg(charts().join("mysql-group/files/settings.sh"))
        .args([
            "mysqld",
            "--defaults-file=my.cnf",
            argument,
            &format!("--server-id={id}"),
        ])
        .current_dir(directory)
        .env("PATH", format!("{}:/usr/bin:/bin", directory.display()))
        .envs([
            ("SETTINGS_RUN_DIR", "run"),
            ("SETTINGS_STATE_DIR", "state"),
            ("SETTINGS_REPORT", "report"),
        ])
        .env("EXPECTED", option)
        .output()
        .unwrap();
    assert_ne!(output.status.code(), Some(2), "{}", text(&output.stderr));
    (
        text(&output.stdout),
        std::fs::read_to_string(directory.join("report")).unwrap(),
    )
}

/// A new pod whose settings fail runs with the last ones that worked and reports that, until they are corrected.
#[test]
fn a_server_falls_back_to_its_last_settings() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    for (name, script) in [("mysqld", MYSQLD), ("mysqladmin", MYSQLADMIN)] {
        std::fs::write(directory.join(name), script).unwrap();
        std::fs::set_permissions(directory.join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    std::fs::create_dir(directory.join("state")).unwrap();
    std::fs::create_dir(directory.join("run")).unwrap();
    let replace_pod = || {
        std::fs::remove_dir_all(directory.join("run")).unwrap();
        std::fs::create_dir(directory.join("run")).unwrap();
    };
    let quoted = "--init_connect=DO '$(id)', \"`a`\\\"\n*";
    let accepted = |id| format!("a = 1|{quoted}|--server-id={id}");
    assert_eq!(
        start_container(directory, "a = 1", quoted, 1),
        (accepted(1), String::new())
    );
    for (option, argument) in [("typo = 1", quoted), ("a = 2", "--typo=1")] {
        replace_pod();
        let (settings, report) = start_container(directory, option, argument, 2);
        assert!(settings.contains("typo") && report == REJECTION, "{settings}");
        for _ in 0..2 {
            assert_eq!(
                start_container(directory, option, argument, 2),
                (accepted(2), REJECTION.to_owned())
            );
        }
    }
    replace_pod();
    let corrected = ("a = 3|--b=1|--server-id=2".to_owned(), String::new());
    assert_eq!(start_container(directory, "a = 3", "--b=1", 2), corrected);
}

/// The redo log and the connection limit follow the memory, and the redo log the volume, unless a setting decides.
#[test]
fn the_redo_log_and_the_connections_follow_the_container() {
    for (value, expected) in [
        ("mysql.resources.limits.memory=2Gi", [Some("512M"), Some("512")]),
        ("mysql.resources.limits.memory=16Gi", [Some("512M"), Some("4096")]),
        (
            "sites[0].resources.limits.memory=64Gi,mysql.storage.size=1Ti",
            [Some("4096M"), Some("10000")],
        ),
        ("mysql.storage.size=1Gi", [None, Some("512")]),
        ("mysql.resources.limits.memory=512Mi", [Some("128M"), None]),
        ("mysql.resources=null", [None, None]),
        ("mysql.settings.max_connections=100", [Some("512M"), Some("100")]),
        ("sites[0].settings.loose-max-connections=100", [Some("512M"), None]),
        (
            "mysql.settings.loose_innodb_redo_log_capacity=1G",
            [Some("1G"), Some("512")],
        ),
        ("mysql.settings.innodb-log-file-size=1G", [None, Some("512")]),
        ("mysql.settings.innodb_dedicated_server=ON", [None, Some("512")]),
    ] {
        let pods = render_pods("mysql-group", &[TWO_SITES, value]);
        let found = ["loose_innodb_redo_log_capacity", "max_connections"].map(|name| find_option(&pods[0], name));
        assert_eq!(found, expected, "{value}");
    }
}
