//! The free space of a server's data volume, which no statement reports.
//!
//! The sidecar measures it, and stores it in a user variable of one of its sessions. A reader therefore needs only its
//! connection to the server, and no report outlives the sidecar or the server.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use bloodraven_types::sql::quoted;

use crate::{Administrator, AdministratorError};

/// Its value is `<Unix time on the server> <bytes> <volume>`.
const VARIABLE: &str = "bloodraven.free_space";
const MAX_AGE_SECONDS: u64 = 2 * FreeSpace::REPORT_INTERVAL.as_secs();

/// The unused space of the file system that has a server's data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FreeSpace {
    /// The space that is available to an unprivileged process.
    pub bytes: u64,
    /// Equal for the servers that share a file system on one host.
    pub volume: String,
}

impl FreeSpace {
    /// How often a sidecar renews its report.
    pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);

    /// Returns the sidecar's report, if there is a current one.
    ///
    /// # Errors
    /// Fails if the server does not respond, or the account cannot read the Performance Schema.
    pub async fn read(session: &mut Administrator) -> Result<Option<Self>, AdministratorError> {
        let query = format!(
            "SELECT UNIX_TIMESTAMP() AS now, LEFT(variable_value, 200) AS report \
             FROM performance_schema.user_variables_by_thread WHERE variable_name = '{VARIABLE}'"
        );
        let rows = session.query(&query).await?.into_iter().flatten();
        let reports =
            rows.filter_map(|mut row| Self::parse(&row.remove("report")??, row.remove("now")??.parse().ok()?));
        // Any session can set the variable, but none must hide a lack of space.
        Ok(reports.min_by_key(|report| report.bytes))
    }

    /// mysqld's working directory is its data directory, so the sidecar's container needs no mount of that volume.
    pub(crate) fn measure(pid: u32) -> std::io::Result<Self> {
        let directory = format!("/proc/{pid}/cwd");
        let statistics = nix::sys::statvfs::statvfs(directory.as_str())?;
        let bytes = u128::from(statistics.blocks_available()) * u128::from(statistics.fragment_size());
        let host = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        Ok(Self {
            bytes: bytes.try_into().unwrap_or(u64::MAX),
            volume: format!("{}/{}", host.trim(), std::fs::metadata(directory)?.dev()),
        })
    }

    pub(crate) fn report_statement(&self) -> String {
        let (bytes, volume) = (self.bytes, quoted(&self.volume));
        format!("SET @{VARIABLE} = CONCAT_WS(' ', UNIX_TIMESTAMP(), {bytes}, {volume})")
    }

    fn parse(report: &str, now: u64) -> Option<Self> {
        let mut fields = report.split(' ');
        let age = now.abs_diff(fields.next()?.parse().ok()?);
        (age <= MAX_AGE_SECONDS).then_some(Self {
            bytes: fields.next()?.parse().ok()?,
            volume: fields.next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report of a sidecar that hangs, and a value that is no report, are ignored.
    #[test]
    fn only_a_current_report_counts() {
        let bytes = |report| FreeSpace::parse(report, 100).map(|space| space.bytes);
        assert_eq!(bytes("98 4096 host/7"), Some(4096));
        for ignored in ["90 4096 host/7", "110 4096 host/7", "100 4096", "100 -1 host/7", ""] {
            assert_eq!(bytes(ignored), None, "{ignored}");
        }
    }
}
