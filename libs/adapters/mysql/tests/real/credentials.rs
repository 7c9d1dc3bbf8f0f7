//! The password that the controllers use, and the hosts to which they never send it.

use std::assert_matches;
use std::sync::{Arc, Mutex};

use bloodraven_mysql::{MysqlDatabase, MysqlOptions};
use bloodraven_ports::{
    AllowedHosts, Database as _, DatabaseError, DatabaseSession as _, Password, ReplicationSource, RoleStatements,
};
use mysql_async::prelude::Queryable as _;

use crate::fixture::{REPLICA, SOURCE, address, one_server, options, root, session_with, two_servers};

fn allow_only(entry: &str) -> AllowedHosts {
    AllowedHosts::parse(&[entry.to_owned()]).unwrap()
}

/// No credentials are sent to a disallowed host and no replica is pointed at one; each error names the host.
#[tokio::test(flavor = "multi_thread")]
async fn no_credentials_are_sent_to_a_disallowed_host() {
    let lab = two_servers("logins-hosts").await;
    let elsewhere = MysqlOptions {
        allowed_hosts: allow_only("*.db.example.com"),
        ..options(&lab)
    };
    let database = MysqlDatabase::new(elsewhere);
    let at = address(&lab, SOURCE);
    for refused in [
        database.open(&at).await.map(drop).unwrap_err(),
        database.try_replication_login(&at).await.unwrap_err(),
    ] {
        let message = refused.to_string();
        assert!(
            message.contains("mysql.allowed-hosts") && message.contains("127.0.0.1"),
            "{message}"
        );
    }

    let here = MysqlOptions {
        allowed_hosts: allow_only("127.0.0.1"),
        ..options(&lab)
    };
    let mut on_replica = session_with(&lab, REPLICA, here).await;
    on_replica.stop_replica().await.unwrap();
    let other = ReplicationSource {
        host: "127.0.0.2".to_owned(),
        port: at.port,
    };
    for refused in [
        on_replica.change_source(&other).await.unwrap_err(),
        on_replica.repoint_receiver(&other).await.unwrap_err(),
        on_replica.clone_from(&other).await.unwrap_err(),
    ] {
        assert_matches!(&refused, DatabaseError::Refused { detail, .. } if detail.contains("127.0.0.2"),
            "{refused}");
    }
    let channels = on_replica.observe().await.unwrap().channels;
    assert_eq!(channels[0].source_host, "127.0.0.1");
}

/// The next login uses a rotated password, and open sessions keep working.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_password_is_used_by_the_next_login() {
    let lab = one_server("logins-password").await;
    let account = lab.mysql_account(bloodraven_lab::MysqlAccount::Bloodraven);
    let current = Arc::new(Mutex::new(account.password.clone()));
    let read = Arc::clone(&current);
    let database = MysqlDatabase::new(MysqlOptions {
        password: Password::new(move || read.lock().unwrap().clone().into()),
        ..options(&lab)
    });
    let at = address(&lab, SOURCE);
    let mut before = database.open(&at).await.unwrap();
    let mut admin = root(&lab, SOURCE).await;
    let replaced = format!("ALTER USER '{}'@'%' IDENTIFIED BY 'another one'", account.user);
    admin.query_drop(replaced).await.unwrap();
    let refused = database.open(&at).await.map(drop).unwrap_err();
    assert_matches!(refused, DatabaseError::Refused { code: 1045, .. }, "{refused}");
    *current.lock().unwrap() = "another one".to_owned();
    database.open(&at).await.unwrap().ping().await.unwrap();
    before.ping().await.unwrap();
}
