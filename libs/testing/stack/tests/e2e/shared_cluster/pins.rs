//! Adopted servers with the certificates that MySQL generates, each from a CA of its own.

use bloodraven_stack::Stack;
use bloodraven_types::tls::{PINS_DIRECTORY_KEY, pin_key};
use bloodraven_types::{Outcome, Reason};
use serde_json::json;

use super::{apply_accounts, remove_certificates, secret_value};
use crate::fleet::fixture::*;
use crate::support::{outcome_and_reason, patch_spec, run_failover};

const SECRET: &str = "orders-mysql-ca";

async fn replace_certificate(stack: &Stack, site: &str) -> TestResult {
    stack.lab().stop(&mysqld(site)).await?;
    remove_certificates(&stack.lab().site(site)?.data_dir)?;
    Ok(stack.lab().start(&mysqld(site)).await?)
}

/// The first contact pins each CA for the plugin, the controllers and the replicas. Another server at the same address gets no password.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_contact_pins_each_server() -> TestResult {
    let stack = start(options("pins")).await?;
    let password = &stack.lab().credentials().knot.password;
    as_root(
        &stack,
        IAD,
        &[
            &format!("CREATE USER admin IDENTIFIED BY '{password}'"),
            "GRANT ALL ON *.* TO admin",
            "CREATE DATABASE my_app",
            "CREATE USER shop",
            "GRANT CONNECTION_ADMIN ON *.* TO shop",
            "GRANT SELECT ON my_app.* TO shop",
        ],
    )
    .await?;
    std::fs::write(stack.dir().join("password"), password)?;
    let file = format!("--password-file={}", stack.dir().join("password").display());
    let doctor = async || TestResult::Ok(plugin(&stack, &["doctor", "orders", "--user=admin", &file]).await?.1);
    replace_certificate(&stack, PDX).await?;
    catch_up(&stack, PDX, IAD).await?;
    catch_up(&stack, ORD, IAD).await?;
    let first = doctor().await?;
    assert_eq!(first.matches("is now pinned").count(), 3, "{first}");
    for (finding, subject) in [
        ("can log in over the network without TLS", "bloodraven"),
        ("have CONNECTION_ADMIN", "shop"),
        ("also cover other databases", "my_app"),
        ("does not back this group up", "DROP TABLE"),
    ] {
        let is_named = |line: &str| line.contains(finding) && line.contains(subject);
        assert!(first.lines().any(is_named), "{finding}: {first}");
    }

    apply_accounts(&stack, &stack.lab().credentials().bloodraven.password).await?;
    patch_spec(
        &stack,
        &json!({ "credentials": { "accountsSecret": "orders-accounts", "mysqlCASecret": SECRET } }),
    )
    .await?;
    let second = doctor().await?;
    assert!(
        !second.contains("is now pinned") && second.contains("do not verify their source"),
        "{second}"
    );

    // What the kubelet and `prepare` do for servers in pods.
    let mut keys = Vec::new();
    for site in stack.read_group().await?.spec.sites {
        let key = pin_key(&site.host, site.port);
        std::fs::write(stack.dir().join(&key), secret_value(&stack, SECRET, &key).await?)?;
        keys.push(key);
    }
    let patch = json!({ "stringData": { PINS_DIRECTORY_KEY: stack.dir() } }).to_string();
    stack.kubectl(["patch", "secret", SECRET, "--patch", &patch]).await?;
    for component in bloodraven_stack::Component::ALL
        .into_iter()
        .filter(|one| *one != bloodraven_stack::Component::Sidecar)
    {
        stack.restart(component).await?;
    }
    // A file that the kubelet has not refreshed yet must not leave the new primary alone.
    let (stale, pinned) = (
        stack.dir().join(&keys[1]),
        secret_value(&stack, SECRET, &keys[1]).await?,
    );
    std::fs::copy(stack.dir().join(&keys[0]), &stale)?;
    stack.wait_until_settled().await?;
    let refused = run_failover(&stack, PDX).await?;
    assert_eq!(
        outcome_and_reason(&refused),
        Some((Outcome::NotStarted, Some(Reason::TargetUnhealthy))),
        "{refused:#?}"
    );
    std::fs::write(stale, pinned)?;
    insert(&stack, IAD, 1).await?;
    catch_up(&stack, ORD, IAD).await?;
    for (primary, key) in [(PDX, &keys[1]), (IAD, &keys[0])] {
        stack.wait_until_settled().await?;
        fail_over_to(&stack, primary).await?;
        insert(&stack, primary, 1).await?;
        catch_up(&stack, ORD, primary).await?;
        assert!(replica_status(&stack, ORD, "Source_SSL_CA_File").await?.ends_with(key));
    }

    replace_certificate(&stack, ORD).await?;
    let is_refused = |site: &bloodraven_types::group::SiteStatus| {
        site.message
            .as_ref()
            .is_some_and(|message| message.contains("pinned in the Secret"))
    };
    wait_for_site(&stack, ORD, "a refused certificate", is_refused).await?;
    let refused = doctor().await?;
    let (_, advice) = refused.split_once("To remove it: kubectl ").ok_or(refused.clone())?;
    let advice = advice.lines().next().unwrap_or_default().split(' ');
    stack
        .kubectl(Vec::from_iter(advice.map(|word| word.trim_matches('\''))))
        .await?;
    assert_eq!(doctor().await?.matches("is now pinned").count(), 1);
    stack.wait_until_settled().await?;
    Ok(stack.down().await?)
}
