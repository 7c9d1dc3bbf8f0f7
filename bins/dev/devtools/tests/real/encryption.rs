//! The value that encrypts a group.

use crate::pods::render_objects;
use crate::{helm, text};

const ENCRYPTED: &str = "encryption.keySecret=mine";

/// The keyring is built after a rewind has changed the server's UUID, in memory, and mysqld's container does not get the Secret.
#[test]
fn the_keyring_is_built_last_and_in_memory() {
    let objects = render_objects("mysql-group", &[ENCRYPTED]);
    let pod = &objects.iter().find(|object| object["kind"] == "StatefulSet").unwrap()["spec"]["template"]["spec"];
    let command: Vec<String> = serde_json::from_value(pod["containers"][0]["command"].clone()).unwrap();
    let end = "rewind.sh /etc/mysql-start/bloodraven-sidecar keyring exec /var/lib/mysql /run/keyring mysqld";
    assert!(command.join(" ").ends_with(end), "{command:?}");
    let volumes = pod["volumes"].as_array().unwrap();
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    let keyring = mounts
        .iter()
        .find(|mount| mount["mountPath"] == "/run/keyring")
        .unwrap();
    assert!(
        volumes
            .iter()
            .any(|volume| volume["name"] == keyring["name"] && volume["emptyDir"]["medium"] == "Memory")
    );
    let secret = volumes
        .iter()
        .find(|volume| volume["secret"]["secretName"] == "mine")
        .unwrap();
    assert!(mounts.iter().all(|mount| mount["name"] != secret["name"]));
}

/// Settings that encryption would override are refused by name.
#[test]
fn conflicting_settings_are_refused() {
    for (name, value) in [("loose-binlog-encryption", "OFF"), ("plugin_dir", "/plugins")] {
        let setting = format!("mysql.settings.{name}={value}");
        let output = helm(&["template", "orders"], ["mysql-group", "shop"], &[ENCRYPTED, &setting]);
        assert!(
            text(&output.stderr).contains(&format!("the setting {name}")),
            "{name}: {}",
            text(&output.stderr)
        );
    }
}
