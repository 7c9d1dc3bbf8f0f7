//! `backup --forget`: confirms that a group no longer has an archiver. One that returns writes `status.backup` again.

use anyhow::Result;
use bloodraven_group::archiver::{MAX_REPORT_AGE, silent_since};
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_types::text::escape_controls;
use serde_json::json;

use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::Attempt;
use crate::output::exit::{self, report_error};

pub(super) async fn forget(server: &ApiServer, name: &str) -> Result<u8> {
    server.update_group(name, async |group| {
        let Some(backup) = &group.status.backup else {
            println!("{} has no archive", group.key);
            return Ok(Attempt::Done(exit::SUCCESS));
        };
        if is_replacing_data(&group) {
            let refusal =
                "not forgotten: a restore is replacing the group's data; bring the archiver back to complete it";
            return Ok(Attempt::Done(report_error(exit::NOT_STARTED, refusal)));
        }
        if let (Some(time), None) = (backup.archive.update_time, silent_since(&group, clock::now())) {
            let refusal = format!(
                "not forgotten: the archiver reported at {time}; disable backups, and try again {} s after it has stopped",
                MAX_REPORT_AGE.as_secs()
            );
            return Ok(Attempt::Done(report_error(exit::NOT_STARTED, &refusal)));
        }
        if server.patch_status(&group, json!({ "backup": null })).await? == WriteOutcome::Done {
            let url = escape_controls(&backup.archive.url);
            println!("{} is no longer backed up; the archive {url} is unchanged", group.key);
            return Ok(Attempt::Done(exit::SUCCESS));
        }
        Ok(Attempt::Conflict)
    }).await
}
