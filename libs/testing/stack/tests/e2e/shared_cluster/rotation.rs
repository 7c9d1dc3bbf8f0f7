//! `kubectl bloodraven rotate-passwords` on real servers.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Outcome;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder};
use serde_json::json;

use super::{apply_accounts, secret_value};
use crate::fleet::fixture::mysqld;
use crate::support::{
    RUN_TIMEOUT, TestResult, as_root, catch_up, eventually, outcome_and_reason, plugin, run_failover,
};

const SECRET: &str = "orders-accounts";

async fn rotate(stack: &Stack, flags: &[&str], expected_code: i32) -> TestResult<String> {
    let password = format!("--password-file={}", stack.dir().join("password").display());
    let (code, output) = plugin(
        stack,
        &[&["rotate-passwords", "orders", "--user=deployer", &password], flags].concat(),
    )
    .await?;
    assert_eq!(code, Some(expected_code), "{output}");
    for password in read_passwords(stack).await? {
        assert!(!output.contains(&password));
    }
    Ok(output)
}

async fn read_passwords(stack: &Stack) -> TestResult<[String; 2]> {
    Ok([
        secret_value(stack, SECRET, "password").await?,
        secret_value(stack, SECRET, "replication-password").await?,
    ])
}

/// Whether the site accepts the controllers' password, and the replication password.
async fn accepts(stack: &Stack, site: &str, [controllers, replication]: &[String; 2]) -> TestResult<[bool; 2]> {
    let accounts = stack.lab().credentials();
    let log_in = async |user: &str, password: &str| {
        let options = OptsBuilder::from_opts(stack.lab().mysql_opts(site, MysqlAccount::Bloodraven)?);
        match Conn::new(options.user(Some(user)).pass(Some(password))).await {
            Ok(session) => TestResult::Ok(session.disconnect().await.is_ok()),
            Err(mysql_async::Error::Server(error)) if error.code == 1045 => Ok(false),
            Err(error) => Err(error.into()),
        }
    };
    Ok([
        log_in(&accounts.bloodraven.user, controllers).await?,
        log_in(&accounts.replication.user, replication).await?,
    ])
}

async fn channel_password(stack: &Stack, site: &str) -> TestResult<Option<String>> {
    let query = "SELECT user_password FROM mysql.slave_master_info";
    Ok(stack.lab().mysql(site).await?.query_first(query).await?)
}

/// A rotation waits for a replica that lags, is continued after an interruption without evicting the old passwords, and leaves a
/// group that fails over. With a site down, or a Secret that another controller owns, it changes nothing.
#[tokio::test(flavor = "multi_thread")]
async fn own_passwords_are_rotated() -> TestResult {
    let options = StackOptions::for_test("own-rotation").with_spec("credentials", json!({ "accountsSecret": SECRET }));
    let stack = Stack::provision(options.without_sidecars()).await?;
    apply_accounts(&stack, &stack.lab().credentials().bloodraven.password).await?;
    stack.start_components().await?;
    let password = &stack.lab().credentials().knot.password;
    std::fs::write(stack.dir().join("password"), password)?;
    let create = format!("CREATE USER deployer IDENTIFIED BY '{password}'");
    as_root(
        &stack,
        "iad",
        &[&create, "GRANT ALL ON *.* TO deployer WITH GRANT OPTION"],
    )
    .await?;
    let old = read_passwords(&stack).await?;

    let mut blocker = stack.lab().mysql("ord").await?;
    blocker.query_drop("LOCK INSTANCE FOR BACKUP").await?;
    for _ in 0..2 {
        let output = rotate(&stack, &["--timeout=4s"], 6).await?;
        assert!(
            output.contains("ord has not applied") && output.contains("run the command again"),
            "{output}"
        );
        assert!(read_passwords(&stack).await? == old);
        assert_eq!(accepts(&stack, "iad", &old).await?, [true; 2]);
    }
    blocker.disconnect().await?;

    rotate(&stack, &["--grace-period=1s"], 0).await?;
    let new = read_passwords(&stack).await?;
    for site in ["pdx", "ord"] {
        catch_up(&stack, site, "iad").await?;
        assert!(channel_password(&stack, site).await?.as_ref() == new.last());
        assert_eq!(
            [accepts(&stack, site, &old).await?, accepts(&stack, site, &new).await?],
            [[false; 2], [true; 2]]
        );
    }
    eventually("a failover with the new passwords", RUN_TIMEOUT, async || {
        let run = run_failover(&stack, "pdx").await?;
        Ok((outcome_and_reason(&run) == Some((Outcome::Succeeded, None))).then_some(()))
    })
    .await?;
    assert_eq!(stack.wait_until_settled().await?, "pdx");

    stack.lab().kill(&mysqld("ord")).await?;
    let output = rotate(&stack, &["--timeout=3s"], 6).await?;
    assert!(
        output.contains("ord cannot be used") && !output.contains("again"),
        "{output}"
    );
    let owner = json!({ "apiVersion": "example.com/v1", "kind": "ExternalSecret", "name": "vault", "uid": "1" });
    let patch = json!({ "metadata": { "ownerReferences": [owner] } }).to_string();
    stack.kubectl(["patch", "secret", SECRET, "--patch", &patch]).await?;
    assert!(
        rotate(&stack, &[], 1)
            .await?
            .contains("the ExternalSecret vault could put")
    );
    assert!(read_passwords(&stack).await? == new);
    Ok(stack.down().await?)
}
