//! Finding the tail of a real server's binary log.

use bloodraven_mysql::binlog::Tail;
use bloodraven_ports::DatabaseSession as _;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{SOURCE, create_table, one_server, root, session};

/// Wherever a crash has torn the log, the cut is at the end of the history. A corrupt or encrypted log is refused by name.
#[tokio::test(flavor = "multi_thread")]
async fn a_torn_log_is_cut_at_the_same_place() {
    let lab = one_server("mysql-tail").await;
    create_table(&lab).await;
    let mut writer = root(&lab, SOURCE).await;
    writer
        .query_drop("USE app; /*!80300 SET gtid_next = 'AUTOMATIC:tag'*/")
        .await
        .unwrap();
    writer.query_drop("INSERT INTO t (n) VALUES (0)").await.unwrap();
    let data = &lab.site(SOURCE).unwrap().data_dir;
    let logs = std::fs::read_to_string(data.join("binlog.index")).unwrap();
    let read = || std::fs::read(data.join(logs.lines().last().unwrap())).unwrap();
    let ((_, history), end) = (
        session(&lab, SOURCE).await.read_gtid_executed().await.unwrap(),
        read().len(),
    );
    let inserts = "INSERT INTO t (n) VALUES (1); SET gtid_next = 'AUTOMATIC'; INSERT INTO t (n) VALUES (2)";
    writer.query_drop(inserts).await.unwrap();
    let (log, copy) = (read(), tempfile::tempdir().unwrap());
    let index = copy.path().join("log.index");
    std::fs::write(&index, "/elsewhere/log.1\n").unwrap();
    let find = |bytes: &[u8]| {
        std::fs::write(copy.path().join("log.1"), bytes).unwrap();
        Tail::find(&index, &history)
    };
    assert_eq!(find(&log).unwrap().gtids.count(), 2);
    for length in end..=log.len() {
        let tail = find(&log[..length]).unwrap();
        assert_eq!(
            tail.cut.map(|cut| cut.offset),
            (!tail.gtids.is_empty()).then_some(end as u64),
            "{length}"
        );
    }
    for (bytes, cause) in [
        ([&log, &[0; 99][..]].concat(), "corrupt"),
        ([b"\xfdbin", &log[4..]].concat(), "encrypted"),
    ] {
        assert!(find(&bytes).unwrap_err().to_string().contains(cause));
    }
}
