//! Accounts that change while they have sessions.

use mysql_async::Conn;

use crate::fixture::{Fixture, SWITCHING, run, value};

/// A session moves with the roles that are still granted, and is pinned by a setting that it could not restore.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_account_keeps_its_sessions() {
    let mut fixture = Fixture::start("proxy-accounts").await;
    let without_roles = fixture.client("").await;
    fixture.as_root("CREATE ROLE old, kept, new; GRANT old, kept, new TO app; SET DEFAULT ROLE old TO app; CREATE DATABASE revoked; \
             GRANT ALL ON revoked.* TO app; GRANT SESSION_VARIABLES_ADMIN ON *.* TO app").await;
    let sessions = [
        (without_roles, "`new`@`%`"),
        (fixture.client("").await, "`new`@`%`"),
        (fixture.client("SET ROLE old, kept").await, "`kept`@`%`"),
        (fixture.client("SET ROLE NONE").await, "NONE"),
    ];
    fixture.as_root("DROP ROLE old; SET DEFAULT ROLE new TO app").await;
    fixture.switch().await;
    for (mut client, roles) in sessions {
        assert_eq!(value::<String>(&mut client, "SELECT CURRENT_ROLE()").await, roles);
    }

    let (mut schema, schema_id) = fixture.client_with_id("USE revoked").await;
    let (mut variable, variable_id) = fixture.client_with_id("SET sql_log_bin = 0").await;
    fixture
        .as_root("REVOKE ALL ON revoked.* FROM app; REVOKE SESSION_VARIABLES_ADMIN ON *.* FROM app")
        .await;
    fixture.route.send_replace(SWITCHING);
    fixture.wait_until_named(schema_id, "default schema").await;
    fixture.wait_until_named(variable_id, "may no longer set").await;
    run(&mut schema, "USE app").await;
    assert!(variable.reset().await.unwrap());
    fixture.switch().await;
    for mut client in [schema, variable] {
        run(&mut client, "INSERT INTO t (n) VALUES (1)").await;
    }
}

/// A session that could not log in again is pinned and keeps working, and moves once its account is usable.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_login_pins_its_sessions() {
    let mut fixture = Fixture::start("proxy-refused").await;
    let mut sessions = Vec::new();
    for (user, change) in [
        ("changed", "IDENTIFIED BY 'new'"),
        ("locked", "ACCOUNT LOCK"),
        ("expired", "PASSWORD EXPIRE"),
        ("encrypted", "REQUIRE SSL"),
    ] {
        // A failed login for each session or each hold would lock the account.
        let create = format!("CREATE USER {user} IDENTIFIED BY 'old' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1");
        fixture.as_root(&create).await;
        for _ in 0..3 {
            let options = fixture.options(&fixture.proxy).db_name(None::<&str>);
            let mut client = Conn::new(options.user(Some(user)).pass(Some("old"))).await.unwrap();
            sessions.push((value(&mut client, "SELECT CONNECTION_ID()").await, client));
        }
        fixture.as_root(&format!("ALTER USER {user} {change}")).await;
    }
    for _ in 0..2 {
        fixture.route.send_replace(SWITCHING);
        for (id, client) in &mut sessions {
            fixture.wait_until_named(*id, "can no longer log in").await;
            run(client, "DO 1").await;
        }
        fixture.release().await;
        fixture.client("").await;
    }
    fixture
        .as_root(
            "ALTER USER changed IDENTIFIED BY 'old', expired IDENTIFIED BY 'old', encrypted REQUIRE NONE; \
             ALTER USER locked ACCOUNT UNLOCK",
        )
        .await;
    for user in ["changed", "encrypted"] {
        let options = fixture.options(&fixture.proxy).db_name(None::<&str>);
        Conn::new(options.user(Some(user)).pass(Some("old"))).await.unwrap();
    }
    fixture.switch().await;
    for (_, client) in &mut sessions {
        assert_eq!(value::<u8>(client, "SELECT @@read_only").await, 0);
    }
}

/// Sessions beyond a lowered connection limit are pinned with their `FOUND_ROWS()`, and those exactly at the limit move.
#[tokio::test(flavor = "multi_thread")]
async fn a_lowered_limit_pins_its_sessions() {
    let mut fixture = Fixture::start("proxy-limit").await;
    fixture.as_root("ALTER USER app WITH MAX_USER_CONNECTIONS 5").await;
    let ((mut kept, id), extra) = (fixture.client_with_id("").await, fixture.client("").await);
    run(&mut kept, "SELECT 1 UNION SELECT 2").await;
    fixture.as_root("ALTER USER app WITH MAX_USER_CONNECTIONS 1").await;
    fixture.route.send_replace(SWITCHING);
    fixture.wait_until_named(id, "max_user_connections").await;
    fixture.release().await;
    assert_eq!(value::<u8>(&mut kept, "SELECT FOUND_ROWS()").await, 2);
    extra.disconnect().await.unwrap();
    fixture.wait_for_sessions(1, "user = 'app'").await;
    fixture.switch().await;
    run(&mut kept, "INSERT INTO t (n) VALUES (1)").await;
}
