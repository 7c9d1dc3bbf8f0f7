//! The script that prepares a server's start.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use bloodraven_lab::{Lab, LabOptions};
use mysql_async::prelude::Queryable as _;

use crate::{charts, text};

/// Runs `start.sh` as the server's container does, below `root`, in an image that has this version of MySQL.
fn start(root: &Path, version: &str) -> Output {
    let write = |file: &str, content: &str| {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), content).unwrap();
    };
    for account in ["root", "fence", "app"] {
        write(&format!("etc/mysql-accounts/{account}-password"), "secret");
    }
    write("etc/mysql-controllers/password", "secret");
    write("etc/mysql-controllers/replication-password", "secret");
    write("etc/mysql-start/guard.sql", "");
    write("run/start/time-zones.sql", "");
    write(
        "mysqld",
        &format!("#!/bin/sh\necho '/usr/sbin/mysqld  Ver {version} for Linux on x86_64 (MySQL 1.0)'\n"),
    );
    fs::set_permissions(root.join("mysqld"), fs::Permissions::from_mode(0o755)).unwrap();
    let mut script = fs::read_to_string(charts().join("mysql-group/files/start.sh")).unwrap();
    for directory in ["/etc/mysql-", "/run/start", "/var/lib/mysql"] {
        script = script.replace(directory, &format!(".{directory}"));
    }
    let names = [
        ("CONTROLLER_USER", "bloodraven"),
        ("REPLICATION_USER", "replication"),
        ("APP_DATABASE", "my_app_db"),
        ("APP_USER", "o'app"),
    ];
    let mut command = Command::new("sh");
    command
        .args(["-c", &script, "start.sh", "true"])
        .current_dir(root)
        .envs(names);
    command.env("PATH", format!("{}:/usr/bin:/bin", root.display()));
    command.output().unwrap()
}

/// A server starts only if its release series is at least that of the last server that opened the data.
#[test]
fn an_older_series_does_not_start() {
    const HISTORY: &str = r#"{"file_format":"1","upgrade_history":[{"version":"8.4.2","initialize":true},
        {"version":"9.7.4-2","update_history":[{"version_with_update":"9.7.4.0-2"}]}]}"#;
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("var/lib/mysql");
    fs::create_dir_all(&data).unwrap();
    fs::write(data.join("mysql_upgrade_history"), HISTORY).unwrap();
    for (version, starts) in [("8.4.9", false), ("9.6.0", false), ("9.7.0", true), ("9.10.0-1", true)] {
        let output = start(root.path(), version);
        let error = text(&output.stderr);
        assert_eq!(output.status.success(), starts, "{version}: {error}");
        assert_eq!(
            error.contains("cannot open the data of MySQL 9.7.4"),
            !starts,
            "{error}"
        );
    }
}

/// The application may use its own database, and none whose name differs only at an underscore.
#[tokio::test]
async fn a_grant_covers_exactly_one_database() {
    let root = tempfile::tempdir().unwrap();
    assert!(start(root.path(), "9.7.0").status.success());
    let statements = fs::read_to_string(root.path().join("run/start/first.sql")).unwrap();
    let statements = &statements[statements.find("CREATE DATABASE IF NOT EXISTS `my_app_db`").unwrap()..];

    let mut options = LabOptions::for_test("grant").with_mysql();
    options.sites.truncate(1);
    let lab = Lab::up(options).await.unwrap();
    let mut server = lab.mysql("iad").await.unwrap();
    server
        .query_drop("CREATE DATABASE my_appxdb; CREATE DATABASE myxapp_db")
        .await
        .unwrap();
    for partial_revokes in ["OFF", "ON"] {
        let reset = format!("DROP USER IF EXISTS `o'app`; SET GLOBAL partial_revokes = {partial_revokes}");
        server.query_drop(reset + ";" + statements).await.unwrap();
        let login = lab.mysql_opts("iad", bloodraven_lab::MysqlAccount::App).unwrap();
        let login = mysql_async::OptsBuilder::from_opts(login).db_name(None::<&str>);
        let mut app = mysql_async::Conn::new(login.user(Some("o'app")).pass(Some("secret")))
            .await
            .unwrap();
        let visible: Vec<String> = app.query("SHOW DATABASES LIKE 'my%db'").await.unwrap();
        assert_eq!(visible, ["my_app_db"], "partial_revokes={partial_revokes}");
    }
    lab.down().unwrap();
}

/// The accounts that log in over the network are created with a TLS requirement.
#[test]
fn network_accounts_need_tls() {
    let root = tempfile::tempdir().unwrap();
    assert!(start(root.path(), "9.7.0").status.success());
    let statements = fs::read_to_string(root.path().join("run/start/first.sql")).unwrap();
    let secured = statements.lines().filter(|line| line.ends_with("REQUIRE SSL;"));
    let users: Vec<_> = secured.filter_map(|line| line.split('\'').nth(1)).collect();
    assert_eq!(users, ["bloodraven", "replication"]);
}
