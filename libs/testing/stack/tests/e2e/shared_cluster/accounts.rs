//! A group's own accounts, its mark, and the administrator's password.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Component, Stack, StackOptions, certificates};
use bloodraven_types::Outcome;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use super::{apply, apply_accounts, wait_for_log};
use crate::support::{
    RUN_TIMEOUT, TestResult, application, as_root, catch_up, eventually, outcome_and_reason, plugin, run_failover,
    writable_sites,
};

/// A second group cannot use the first one's servers, with or without its Secret. The first one fails over with a rotated
/// password that the controllers' configuration does not have.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_reaches_only_its_own_servers() -> TestResult {
    let own = json!({ "accountsSecret": "orders-accounts" });
    let mut options = StackOptions::for_test("marks")
        .without_sidecars()
        .with_spec("credentials", own.clone());
    for component in Component::ALL {
        options = options.with_setting(component, "mysql.require-group-mark", "true");
    }
    let stack = Stack::provision(options).await?;
    let account = stack.lab().credentials().bloodraven.clone();
    apply_accounts(&stack, &account.password).await?;
    let alter = |clause: &str| format!("ALTER USER '{}'@'%' {clause}", account.user);
    let mark = alter(r#"ATTRIBUTE '{"bloodraven_group": "default/orders"}'"#);
    let (started, marked) = tokio::join!(stack.start_components(), async {
        wait_for_refusal(&stack, "orders", "no group mark").await?;
        as_root(&stack, "iad", &[&mark]).await
    });
    marked?;
    started?;

    let mut session = Conn::new(stack.lab().mysql_opts("iad", MysqlAccount::Bloodraven)?).await?;
    let changed = session.query_drop(mark.replace("orders", "other")).await;
    assert!(changed.is_err(), "the controllers' account can change its own mark");
    session.disconnect().await?;

    // The other group calls the primary a read-only site, which would get it fenced.
    let sites = stack
        .lab()
        .sites()
        .iter()
        .zip(["ReadOnly", "PrimaryCandidate", "PrimaryCandidate"]);
    let sites: Vec<_> = sites
        .map(|(node, role)| json!({ "name": node.site, "host": node.host, "port": node.port, "role": role }))
        .collect();
    for (credentials, refusal) in [(None, "mark of another group"), (Some(own), "credentials-for=other")] {
        let other = json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": "MysqlFailoverGroup",
            "metadata": { "name": "other" },
            "spec": { "sites": sites, "credentials": credentials, "writeLease": { "enabled": false } },
        });
        apply(&stack, &other).await?;
        wait_for_refusal(&stack, "other", refusal).await?;
        assert_eq!(writable_sites(&stack).await?, ["iad"]);
        let (_, explanation) = plugin(&stack, &["explain", "other"]).await?;
        assert!(
            explanation.contains("cannot reach any site") && explanation.contains(refusal),
            "{explanation}"
        );
    }
    stack.kubectl(["delete", "mfg", "other"]).await?;

    // The search of the logs knows this password.
    let rotated = &stack.lab().credentials().knot.password;
    as_root(&stack, "iad", &[&alter(&format!("IDENTIFIED BY '{rotated}'"))]).await?;
    for site in ["pdx", "ord"] {
        catch_up(&stack, site, "iad").await?;
    }
    apply_accounts(&stack, rotated).await?;
    eventually("a failover with the new password", RUN_TIMEOUT, async || {
        let run = run_failover(&stack, "pdx").await?;
        Ok((outcome_and_reason(&run) == Some((Outcome::Succeeded, None))).then_some(()))
    })
    .await?;
    assert_eq!(stack.wait_until_settled().await?, "pdx");
    an_overlong_replication_password_blocks_failovers(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// MySQL accepts such a password at a login, but not for a replication channel.
async fn an_overlong_replication_password_blocks_failovers(stack: &Stack) -> TestResult {
    let (user, password) = (&stack.lab().credentials().replication.user, "x".repeat(40));
    let rotate = format!("ALTER USER '{user}'@'%' IDENTIFIED BY '{password}' RETAIN CURRENT PASSWORD");
    as_root(stack, "pdx", &[&rotate]).await?;
    let patch = json!({ "stringData": { "replication-password": password } }).to_string();
    stack
        .kubectl(["patch", "secret", "orders-accounts", "--patch", &patch])
        .await?;
    eventually("a dry run that names the limit", RUN_TIMEOUT, async || {
        let (code, output) = plugin(stack, &["promote", "orders", "iad", "--dry-run"]).await?;
        if code == Some(1) && output.contains("error 3056") {
            Ok(Some(()))
        } else {
            Err(output.into())
        }
    })
    .await
}

/// Waits until the status of all three sites gives this cause.
async fn wait_for_refusal(stack: &Stack, group: &str, cause: &str) -> TestResult {
    eventually(cause, RUN_TIMEOUT, async || {
        let output = stack
            .kubectl(["get", "mfg", group, "-o=jsonpath={.status.sites[*].message}"])
            .await?;
        let messages = String::from_utf8(output.stdout)?;
        if messages.matches(cause).count() == 3 {
            Ok(Some(()))
        } else {
            Err(messages.into())
        }
    })
    .await
}

/// `doctor` shows the hosts, verifies them with `--ssl-ca` alone, repeats the controllers' warnings, and prints no
/// control character of a table's name.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_verifies_servers_and_reports_insecure_settings() -> TestResult {
    let mut options = StackOptions::for_test("insecure").without_sidecars();
    options.lab.performance_schema = true;
    let stack = Stack::up(options).await?;
    wait_for_log(&stack, Component::Fencer, "INSECURE CONFIGURATION").await?;
    let password = &stack.lab().credentials().knot.password;
    let create_user = format!("CREATE USER admin IDENTIFIED BY '{password}'");
    let table = "app.`a\x1b[2Jb`";
    let create_table = format!("CREATE TABLE {table} (id INT)");
    as_root(
        &stack,
        "iad",
        &[
            &create_user,
            "GRANT ALL ON *.* TO admin WITH GRANT OPTION",
            &create_table,
        ],
    )
    .await?;
    for site in ["pdx", "ord"] {
        catch_up(&stack, site, "iad").await?;
    }
    let mut locking = application(&stack, "iad").await?;
    locking.query_drop(format!("LOCK TABLES {table} WRITE")).await?;
    let file = stack.dir().join("admin.password");
    std::fs::write(&file, password)?;
    let password_file = format!("--password-file={}", file.display());
    certificates::create_ca(&stack.keys())?;
    let primary = stack.lab().site("iad")?;
    for (ca, refusals) in [(stack.keys().join("ca.crt"), 3), (primary.data_dir.join("ca.pem"), 0)] {
        let ca = format!("--ssl-ca={}", ca.display());
        let (_, output) = plugin(&stack, &["doctor", "orders", "--user=admin", &password_file, &ca]).await?;
        assert_eq!(output.matches("UnknownIssuer").count(), refusals, "{output}");
        let host = format!("iad  {}", primary.address());
        for part in [
            &host,
            "mysql.tls.mode",
            "mysql.allowed-hosts",
            "mysql.require-group-mark",
            "spec.credentials",
        ] {
            assert!(output.contains(part), "no {part} in {output}");
        }
        assert!(!output.contains('\x1b'), "{output:?}");
    }
    let (_, output) = plugin(&stack, &["promote", "orders", "pdx", "--dry-run"]).await?;
    assert!(
        output.contains(r"a\u001b[2Jb") && !output.contains('\x1b'),
        "{output:?}"
    );
    stack.down().await?;
    Ok(())
}
