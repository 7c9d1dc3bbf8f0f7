//! Finding the tables that a server cannot decrypt.

use bloodraven_lab::{Lab, LabOptions, ProcessName, SiteOptions, SiteRole};
use bloodraven_ports::DatabaseSession as _;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{SOURCE, error_code, root, session};

const MISSING_KEY: u16 = 3185;

async fn execute(lab: &Lab, statements: &str) -> mysql_async::Result<()> {
    let statements = format!("SET GLOBAL read_only = OFF; {statements}");
    let mut root = root(lab, SOURCE).await;
    for statement in statements.split("; ") {
        root.query_drop(statement).await?;
    }
    root.disconnect().await
}

async fn restart_after(lab: &Lab, change: impl FnOnce() -> std::io::Result<()>) {
    let server = ProcessName::mysql(SOURCE);
    lab.stop(&server).await.unwrap();
    change().unwrap();
    lab.start(&server).await.unwrap();
}

/// The settings and the inventory must agree.
async fn undecryptable(lab: &Lab) -> Vec<String> {
    let names = session(lab, SOURCE).await.settings().await.unwrap().undecryptable;
    let inventory = session(lab, SOURCE).await.table_inventory().await.unwrap();
    assert!(inventory.is_encrypted);
    assert_eq!(inventory.undecryptable, names);
    names
}

/// With and without the Performance Schema's error log, a table is reported if its key is lost, replaced by another with the
/// same name, or in a keyring that is not loaded. A discarded table is not, nor one that the server has not opened yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_its_key_is_reported() {
    for performance_schema in [true, false] {
        let options = LabOptions {
            sites: vec![SiteOptions::new(SOURCE, SiteRole::PrimaryCandidate)],
            keyrings: true,
            performance_schema,
            ..LabOptions::for_test("mysql-keyring").with_mysql()
        };
        let lab = Lab::up(options).await.unwrap();
        let inventory = async || session(&lab, SOURCE).await.table_inventory().await.unwrap();
        let plain = inventory().await;
        assert!(!plain.is_encrypted);
        assert!(plain.has_keyring || !performance_schema);
        let create = |name: &str| format!("CREATE TABLE app.{name} (id INT PRIMARY KEY) ENCRYPTION = 'Y'");
        let tables = [create("`the cards`"), create("imported")].join("; ");
        let tables = format!("{tables}; ALTER TABLE app.imported DISCARD TABLESPACE");
        execute(&lab, &tables).await.unwrap();
        assert!(inventory().await.has_keyring);
        assert_eq!(undecryptable(&lab).await, [""; 0]);

        let keyring = lab.site(SOURCE).unwrap().keyring_file();
        let keys = std::fs::read(&keyring).unwrap();
        restart_after(&lab, || std::fs::remove_file(&keyring)).await;
        assert_eq!(error_code(execute(&lab, "TABLE app.`the cards`").await), MISSING_KEY);
        assert_eq!(undecryptable(&lab).await, ["app/the cards"]);
        execute(&lab, &create("later")).await.unwrap();
        restart_after(&lab, || Ok(())).await;
        assert_eq!(undecryptable(&lab).await, ["app/the cards"]);

        let lazily = "DROP TABLE app.later; SET PERSIST_ONLY innodb_validate_tablespace_paths = OFF";
        execute(&lab, lazily).await.unwrap();
        restart_after(&lab, || std::fs::write(&keyring, keys)).await;
        assert_eq!(undecryptable(&lab).await, [""; 0]);
        execute(&lab, "TABLE app.`the cards`; RESET PERSIST").await.unwrap();

        restart_after(&lab, || std::fs::remove_file(keyring.with_file_name("mysqld.my"))).await;
        assert_eq!(undecryptable(&lab).await, ["app/the cards"]);
        assert!(!inventory().await.has_keyring);
    }
}
