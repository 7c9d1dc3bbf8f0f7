//! Estimates the disk space of a clone of the restored copy.

use anyhow::Result;
use bloodraven_mysql::Administrator;

use crate::sql;

/// For the temporary files of the restart, and for the first writes.
const RESERVE_BYTES: u64 = 64 << 20;

/// The holes that page compression leaves in files. Without such a table, the difference comes from a file system that
/// compresses, which the sites may not have.
const HOLE_BYTES: &str = "SELECT COALESCE(SUM(file_size - LEAST(file_size, allocated_size)), 0) FROM information_schema.innodb_tablespaces \
     WHERE EXISTS (SELECT 1 FROM information_schema.tables WHERE create_options REGEXP '(?i)COMPRESSION=.(zlib|lz4)')";

/// What a clone of the restored copy occupies.
#[derive(Clone, Copy)]
pub(super) struct CloneSize {
    data_bytes: u64,
    redo_bytes: u64,
}

impl CloneSize {
    /// `file_bytes` is the length of the copy's files, without its redo log.
    pub(super) async fn read(copy: &mut Administrator, file_bytes: u64) -> Result<Self> {
        Ok(Self {
            data_bytes: file_bytes.saturating_sub(sql::value(copy, HOLE_BYTES).await?),
            redo_bytes: read_redo_bytes(copy).await?,
        })
    }

    /// MySQL demands room for the donor's whole redo log. At its restart, a site allocates its own beside the old one.
    pub(super) fn bytes_on_site(self, site_redo_bytes: u64) -> u64 {
        self.data_bytes + self.redo_bytes.max(site_redo_bytes) + RESERVE_BYTES
    }
}

/// The size of the redo log, whichever variables set it. Before MySQL 8.0.30, only the second form exists.
pub(super) async fn read_redo_bytes(session: &mut Administrator) -> Result<u64> {
    match sql::rows(session, "SHOW GLOBAL STATUS LIKE 'Innodb_redo_log_capacity_resized'")
        .await?
        .pop()
    {
        Some(row) => row.get("value"),
        None => sql::value(session, "@@innodb_log_file_size * @@innodb_log_files_in_group").await,
    }
}
