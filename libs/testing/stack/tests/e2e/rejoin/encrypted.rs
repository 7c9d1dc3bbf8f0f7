//! Rewinds, clones and key rotations of an encrypted group.

use bloodraven_stack::lab::find_files_with;

use super::*;
use crate::support::{executed_gtids, plugin, wait_for_event};

async fn wait_for_key(stack: &Stack, site: &str, number: u32) -> TestResult {
    let has_key = |group: &Group| {
        group
            .status
            .encryption
            .get(site)
            .is_some_and(|needed| needed.key.0 == number && !needed.incomplete)
    };
    Ok(stack
        .wait_until("the site's key", REJOIN_TIMEOUT, has_key)
        .await
        .map(drop)?)
}

/// The number of the InnoDB key in the header of `app.cards`.
async fn read_header(stack: &Stack, site: &str) -> TestResult<Option<u8>> {
    as_root(stack, site, &["FLUSH TABLES app.cards FOR EXPORT; UNLOCK TABLES"]).await?;
    Ok(std::fs::read(stack.lab().site(site)?.data_dir.join("app/cards.ibd"))?
        .get(10_396)
        .copied())
}

async fn replace_pod(stack: &Stack, site: &str) -> TestResult {
    stack.lab().kill(&mysqld(site)).await?;
    stack.discard_staged_keys(site)?;
    Ok(stack.lab().start(&mysqld(site)).await?)
}

/// An encrypted primary is rewound without a plain row on disk. It rotates only in a new pod and without a GTID, and then
/// recovers from a crash without the old key, while a site that still needs that key refuses to start.
#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_site_is_rewound_and_rotated() -> TestResult {
    // The clone at the end needs TLS regardless.
    let options =
        automatic("encrypted").with_setting(Component::TopologyManager, "mysql.replication-tls.mode", "disabled");
    let stack = start_group(options.with_encryption()).await?;
    let tables = [
        "CREATE TABLE app.cards (number VARCHAR(40) PRIMARY KEY); INSERT INTO app.cards VALUES ('secret-row-1')",
        "CREATE TABLE app.plain (text VARCHAR(40) PRIMARY KEY) ENCRYPTION = 'N'; INSERT INTO app.plain VALUES ('plain-row')",
        "FLUSH TABLES app.plain FOR EXPORT; UNLOCK TABLES",
    ];
    as_root(&stack, IAD, &tables).await?;
    assert!(
        as_root(&stack, IAD, &["ALTER INSTANCE ROTATE INNODB MASTER KEY"])
            .await
            .is_err()
    );
    let dictionary = "SELECT encryption FROM information_schema.innodb_tablespaces WHERE name = 'mysql'";
    assert_eq!(
        stack.lab().mysql(IAD).await?.query_first(dictionary).await?,
        Some("Y".to_owned())
    );
    stack.add_key()?;
    crash_during(&stack, "INSERT INTO app.cards VALUES ('secret-row-2')", &[]).await?;
    assert!(stack.start_server(IAD).await?);
    assert_eq!(assert_rejoined(&stack).await?.status.reclone, None);
    assert!(print_saved_tail(&stack, IAD).await?.contains("secret-row-2"));
    assert_eq!(find_files_with("secret-row", &[stack.lab().dir()])?, [""; 0]);
    assert!(!find_files_with("plain-row", &[stack.lab().dir()])?.is_empty());

    assert_eq!(read_header(&stack, IAD).await?, Some(1));
    // An error in the init file skips the rotation.
    let (config, init_file) = (&stack.lab().site(IAD)?.config_file, stack.dir().join("init.sql"));
    std::fs::write(
        config,
        format!(
            "{}init_file={}\n",
            std::fs::read_to_string(config)?,
            init_file.display()
        ),
    )?;
    std::fs::write(&init_file, "DROP USER nobody;")?;
    replace_pod(&stack, IAD).await?;
    let is_incomplete = |group: &Group| group.status.encryption.get(IAD).is_some_and(|needed| needed.incomplete);
    stack
        .wait_until("an incomplete rotation", REJOIN_TIMEOUT, is_incomplete)
        .await?;
    std::fs::write(&init_file, "")?;
    let before = executed_gtids(&stack, IAD).await?;
    replace_pod(&stack, IAD).await?;
    // The redo log still has records with the first key.
    std::fs::remove_file(stack.key_secret().join("key-1"))?;
    replace_pod(&stack, IAD).await?;
    assert!(read_header(&stack, IAD).await? > Some(1));
    assert_eq!(executed_gtids(&stack, IAD).await?, before);
    wait_for_key(&stack, IAD, 2).await?;
    wait_for_event(&stack, "EncryptionKeyMissing", "lacks key-1").await?;
    let (code, findings) = plugin(&stack, &["doctor", "orders"]).await?;
    assert!(code != Some(0) && findings.contains("lacks key-1"), "{findings}");
    assert!(print_saved_tail(&stack, IAD).await?.contains("secret-row-2"));
    // A power loss can empty this file while a rewind replaces it.
    std::fs::write(stack.lab().site(IAD)?.data_dir.join("auto.cnf"), "")?;
    replace_pod(&stack, IAD).await?;
    as_root(&stack, IAD, &["SELECT * FROM app.cards"]).await?;

    let refusal = replace_pod(&stack, ORD)
        .await
        .err()
        .ok_or("ord has started")?
        .to_string();
    assert!(refusal.contains("lacks key-1"), "{refusal}");
    stack.replace_volume(ORD).await?;
    stack
        .wait_until("a clone", REJOIN_TIMEOUT, |group| group.status.reclone.is_some())
        .await?;
    wait_for_key(&stack, ORD, 2).await?;
    assert_rejoined(&stack).await.map(drop)
}
