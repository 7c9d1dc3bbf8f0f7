//! Annotation keys, and the grammar shared by all one-shot actions: `<subject>(:<key>=<value>)*` (PF-REQ-02).

use std::collections::BTreeSet;
use std::fmt;

use crate::bounds::MAX_LAG_WAIT;
use crate::ids::{RunId, SiteName};
use crate::time::{ConfigDuration, ParseTimestampError, Timestamp};

/// Requests a planned failover: `<site>[:maxLagWait=<duration>][:expect=<site>][:endBlockers=true]` (PF-REQ-01).
pub const PLANNED_FAILOVER: &str = "bloodraven.shipstream.io/planned-failover";
/// Requests a dry run: `<site>:id=<name>`, with the same overrides as a planned failover (X-DRY-01). The result appears
/// in `status.plannedFailoverDryRun`, and the requester removes the annotation.
pub const DRY_RUN: &str = "bloodraven.shipstream.io/planned-failover-dry-run";
/// Schedules a planned failover: a [`ScheduledFailover`](crate::scheduled_failover::ScheduledFailover) as JSON. The
/// admission controller replaces it with a request when it is due.
pub const SCHEDULED_FAILOVER: &str = "bloodraven.shipstream.io/scheduled-failover";
/// Set by the admission controller while the primary's pod is terminating: `<site>`. A planned failover away from that
/// site ignores the cooldown and deployment holds, like the emergency failover that would otherwise follow.
pub const TERMINATING_PRIMARY: &str = "bloodraven.shipstream.io/terminating-primary";
/// Set by the admission controller while MySQL pods of a semi-synchronous group are terminating: `<site>[,<site>…]`. Commits
/// stop waiting for those sites before their servers stop.
pub const TERMINATING_SITES: &str = "bloodraven.shipstream.io/terminating-sites";
/// Lets the primary commit with fewer acknowledgements than the floor of `spec.semiSync`: `true`. The topology manager
/// removes it when the floor is met again, or after ten minutes if it was never needed.
pub const WAIVE_MIN_WAIT_COUNT: &str = "bloodraven.shipstream.io/waive-min-wait-count";
/// Set by `rollout` when it restarts a site to rotate its keys: `<site>:key=key-<number>`. A planned failover to that site is
/// refused until it is a replica with that key.
pub const ROTATING_KEYRING: &str = "bloodraven.shipstream.io/rotating-keyring";
/// Set by `rollout` before it restarts the cache at the primary's site: `<site>:until=<time>`. Until then, another candidate's
/// cache is the master.
pub const VACATE_CACHE: &str = "bloodraven.shipstream.io/vacate-cache";
/// Set by `rollout` before it moves the primary away from an outdated pod: `<site>:until=<time>`. Until then, a planned failover from
/// that site ignores a cooldown that no emergency failover has caused.
pub const ROLLING_OUT: &str = "bloodraven.shipstream.io/rolling-out";
/// Set by the `mysql-group` chart: the size up to which the sidecars grow their volumes, such as `100Gi`.
pub const MAX_VOLUME_SIZE: &str = "bloodraven.shipstream.io/max-volume-size";
/// Cancels a planned failover that is waiting in admission: `<runID>`. Removing the request annotation, while it is
/// still present, has the same effect. This annotation is removed when the run ends.
pub const CANCEL: &str = "bloodraven.shipstream.io/cancel-planned-failover";
/// Set by the status writer when it removes a request that overwrote the request of a waiting run. The value is the
/// `<runID>` of that run, which keeps waiting without its request annotation. This annotation is removed when the run
/// ends.
pub const OVERWRITTEN: &str = "bloodraven.shipstream.io/planned-failover-overwritten";
/// If `true`, an emergency failover replaces a lost primary even though the write lease is disabled. Nothing then
/// proves that the old primary has stopped, so two sites may accept writes at once. Use it only to demonstrate the
/// purpose of the lease.
pub const EMERGENCY_WITHOUT_LEASE: &str = "bloodraven.shipstream.io/emergency-without-lease";
/// Acknowledges an automation hold: `<runID>` (PF-HLD-04).
pub const ACKNOWLEDGE_HOLD: &str = "bloodraven.shipstream.io/acknowledge-planned-failover-hold";
/// When status writes began to fail: `<runID>:since=<time>` (PF-DUR-03).
pub const STALL_SINCE: &str = "bloodraven.shipstream.io/planned-failover-stall-since";
/// When the topology manager stopped responding: `<runID>:since=<time>` (PF-DUR-09).
pub const MANAGER_ABSENT_SINCE: &str = "bloodraven.shipstream.io/planned-failover-manager-absent-since";
/// Records that the promotion is confirmed and the claim is released: `<runID>:since=<time>` (PF-CLM-06).
pub const CONFIRMED: &str = "bloodraven.shipstream.io/planned-failover-confirmed";
/// The terminal marker, as JSON. It ends a run whose status cannot be written (PF-DUR-04).
pub const TERMINAL: &str = "bloodraven.shipstream.io/planned-failover-terminal";
/// The full result of a run that ended with a terminal marker, as JSON. It remains if the marker is removed manually
/// (PF-DUR-07).
pub const ENDED: &str = "bloodraven.shipstream.io/planned-failover-ended";
/// The token that resolves a status write whose result is unknown (PF-DUR-02).
pub const STATUS_FENCE: &str = "bloodraven.shipstream.io/planned-failover-status-fence";
/// The claim of a repair that makes a primary writable again while the status cannot be written, in the JSON format of
/// `status.claim`. Every controller treats it like `status.claim` (PF-CLM-01).
pub const RECOVERY_CLAIM: &str = "bloodraven.shipstream.io/recovery-claim";
/// The out-of-band failover record: the RFC 3339 time of the last failover.
pub const LAST_FAILOVER: &str = "bloodraven.shipstream.io/last-failover";
/// The out-of-band failover record: the promoted site.
pub const LAST_FAILOVER_TARGET: &str = "bloodraven.shipstream.io/last-failover-target";
/// The out-of-band failover record: the GTID set that the promoted site had at its promotion.
pub const LAST_FAILOVER_WATERMARK: &str = "bloodraven.shipstream.io/last-failover-watermark";
/// The out-of-band failover record: the highest connection ID among the sessions that the site had as a replica.
pub const LAST_FAILOVER_REPLICA_SESSION: &str = "bloodraven.shipstream.io/last-failover-replica-session";
/// An administrator's choice of the site to promote when the candidates have diverged or data loss is certain:
/// `<runID>:site=<site>` (report B11).
pub const EMERGENCY_CHOICE: &str = "bloodraven.shipstream.io/emergency-choice";
/// An administrator's confirmation that the unreachable candidates are stopped, for the emergency failover `<runID>`. It
/// replaces the consent of their sidecars. If they are only cut off, two sites accept writes.
pub const EMERGENCY_CONFIRM_STOPPED: &str = "bloodraven.shipstream.io/emergency-confirm-stopped";

/// Requests a reclone, which replaces a site's data with a clone of another site: `<site>:gtidPrefix=<prefix>` or
/// `<site>:confirm=<group>`.
pub const RECLONE_SITE: &str = "bloodraven.shipstream.io/reclone-site";

/// Set by the topology manager: `following:<generation>` while the group is a standby, and `cut-over:<generation>` afterwards.
/// It keeps the group read-only if `spec.source` is removed, and writable if that is left in place.
pub const STANDBY: &str = "bloodraven.shipstream.io/standby";
/// Requests a cutover: a [`CutoverRequest`](crate::source::CutoverRequest) as JSON. Removing it withdraws the request.
pub const CUTOVER: &str = "bloodraven.shipstream.io/cutover";
/// Requests the dry run of a cutover, in the same format. The result appears in `status.source.cutoverDryRun`.
pub const CUTOVER_DRY_RUN: &str = "bloodraven.shipstream.io/cutover-dry-run";

/// Requests a base backup: `<id>`, which must differ from that of the previous request.
pub const BACKUP: &str = "bloodraven.shipstream.io/backup";
/// Requests a restore of the latest state on a scratch server: `<id>`, which must differ from that of the previous request.
pub const VERIFY_BACKUP: &str = "bloodraven.shipstream.io/verify-backup";
/// Requests a restore, which replaces the data of all sites: a [`RestoreRequest`](crate::backup::RestoreRequest) as JSON. It
/// supersedes a restore that is running.
pub const RESTORE: &str = "bloodraven.shipstream.io/restore";
/// Requests the plan of a restore, with the same value. The result appears in `status.backup.operations`.
pub const RESTORE_DRY_RUN: &str = "bloodraven.shipstream.io/restore-dry-run";
/// Requests that the `tables` of such a value be loaded into a new schema. The result appears in `status.backup.tableRestore`.
pub const RESTORE_TABLES: &str = "bloodraven.shipstream.io/restore-tables";
/// Cancels a backup, a verification, or a restore that has not begun to discard data: `<id>`.
pub const CANCEL_BACKUP_OPERATION: &str = "bloodraven.shipstream.io/cancel-backup-operation";

/// The sites that are paused for maintenance: `<site>[,<site>]`. A paused site is not repaired, promoted, read from or
/// counted as an acknowledger. It is still fenced if it is writable.
pub const PAUSED_SITES: &str = "bloodraven.shipstream.io/paused-sites";
/// Accepts the data of sites that may differ from the primary's: `<site>=<time>[,<site>=<time>]`. Problems that were
/// first seen up to that RFC 3339 time no longer require a reclone.
pub const ACCEPTED_DATA: &str = "bloodraven.shipstream.io/accepted-data";
/// The sites whose data `kubectl bloodraven verify` has found to differ from the primary's, one per line. An entry gives its
/// site the problem `DataMayDiffer`, and has no further effect after a reclone, a failover or `accept-data`.
pub const DIFFERING_DATA: &str = "bloodraven.shipstream.io/differing-data";

/// The maximum length of a one-shot action's value, in bytes. This is twice the space needed for two maximum-length
/// site names and every override. An annotation can be 256 KiB, which is too large for an Event, log line or message.
pub const LONGEST_VALUE: usize = 512;

/// Truncates an annotation value for reporting. A truncated value is still longer than [`LONGEST_VALUE`], so it is
/// rejected like the original.
pub fn told(value: &str) -> &str {
    let end = (LONGEST_VALUE + 1..value.len()).find(|end| value.is_char_boundary(*end));
    end.and_then(|end| value.get(..end)).unwrap_or(value)
}

/// Whether an annotation still has the given value, comparing both as truncated by [`told`].
pub fn is_told(annotation: Option<&str>, value: &str) -> bool {
    annotation.is_some_and(|annotation| told(annotation) == told(value))
}

/// A parsed value of the planned-failover annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFailoverRequest {
    /// The site to promote.
    pub target: SiteName,
    /// Overrides `spec.plannedFailover.maxLagWait`.
    pub max_lag_wait: Option<ConfigDuration>,
    /// Reject the request unless this site is the active site (X-CAS-01).
    pub expect: Option<SiteName>,
    /// Do not wait for sessions on the source that would block the fence. The fence kills them after its grace period
    /// (X-BUSY-01).
    pub end_blockers: bool,
}

/// An invalid request. The message appears in an Event, so it includes the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The value is longer than [`LONGEST_VALUE`].
    #[error(
        "the value is longer than {} bytes; use <site> or <site>:maxLagWait=30s",
        LONGEST_VALUE
    )]
    TooLong,
    /// Nothing before the first colon.
    #[error("{value:?} does not name a site; use <site> or <site>:maxLagWait=30s")]
    NoSite {
        /// The whole value.
        value: String,
    },
    /// White space or another character outside the grammar.
    #[error(
        "{value:?} contains {character:?}, which is not one of A-Za-z0-9._/+-{}",
        spelling_hint(value)
    )]
    Character {
        /// The whole value.
        value: String,
        /// The first such character.
        character: char,
    },
    /// A pair without `=`, key or value.
    #[error("{value:?} has the pair {pair:?}, which is not <key>=<value>")]
    Pair {
        /// The whole value.
        value: String,
        /// The pair.
        pair: String,
    },
    /// A key appears twice.
    #[error("{value:?} has the key {key:?} twice")]
    RepeatedKey {
        /// The whole value.
        value: String,
        /// The key.
        key: String,
    },
    /// An unknown key.
    #[error("{value:?} has the unknown key {key:?}; valid keys are maxLagWait, expect and endBlockers")]
    UnknownKey {
        /// The whole value.
        value: String,
        /// The key.
        key: String,
    },
    /// `endBlockers` is neither `true` nor `false`.
    #[error("{value:?} has endBlockers={given}, which is neither true nor false")]
    EndBlockers {
        /// The whole value.
        value: String,
        /// The invalid argument.
        given: String,
    },
    /// `maxLagWait` cannot be parsed or is out of bounds.
    #[error("{value:?} has maxLagWait={given}, which is not a duration from 1s to 1h, like 30s or 5m")]
    MaxLagWait {
        /// The whole value.
        value: String,
        /// The invalid argument.
        given: String,
    },
}

/// The unparsed key-value pairs of a one-shot action.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// Splits the value of a one-shot action, `<subject>(:<key>=<value>)*`, without interpreting its keys (PF-REQ-02).
pub(crate) fn split_one_shot(value: &str) -> Result<(SiteName, Pairs<'_>), RequestError> {
    if value.len() > LONGEST_VALUE {
        return Err(RequestError::TooLong);
    }
    let whole = || value.to_owned();
    let outside = |c: &char| !is_value_char(*c) && *c != ':' && *c != '=';
    if let Some(character) = value.chars().find(outside) {
        return Err(RequestError::Character {
            value: whole(),
            character,
        });
    }
    let mut parts = value.split(':');
    let subject = parts.next().unwrap_or_default();
    if subject.is_empty() {
        return Err(RequestError::NoSite { value: whole() });
    }
    if subject.contains('=') {
        return Err(RequestError::Character {
            value: whole(),
            character: '=',
        });
    }
    let pairs = parts.map(|pair| {
        let bad_pair = || RequestError::Pair {
            value: whole(),
            pair: pair.to_owned(),
        };
        let (key, argument) = pair.split_once('=').ok_or_else(bad_pair)?;
        if key.is_empty() || argument.is_empty() || argument.contains('=') {
            return Err(bad_pair());
        }
        Ok((key, argument))
    });
    Ok((SiteName::new(subject), pairs.collect::<Result<_, _>>()?))
}

/// Suggests the value without surrounding white space and quotes (common copy-and-paste errors), if that makes it
/// valid.
fn spelling_hint(value: &str) -> String {
    let is_stray = |character: char| character.is_whitespace() || matches!(character, '"' | '\'' | '`');
    let bare = value.trim_matches(is_stray);
    if bare != value && PlannedFailoverRequest::parse(bare).is_ok() {
        format!("; use {bare}")
    } else {
        String::new()
    }
}

impl RequestError {
    /// The requested site for the metric label, or `invalid` if the value names no valid site (PF-REQ-03).
    pub fn requested_site(value: &str) -> SiteName {
        let subject = value.split(':').next().unwrap_or_default();
        let valid = !subject.is_empty() && subject.len() <= 63 && subject.chars().all(is_value_char);
        SiteName::new(if valid { subject } else { "invalid" })
    }
}

impl PlannedFailoverRequest {
    /// Parses the annotation's value.
    ///
    /// # Errors
    /// When the value does not follow the grammar, or an override is unknown, repeated or out of bounds (PF-REQ-04).
    pub fn parse(value: &str) -> Result<Self, RequestError> {
        let (target, pairs) = split_one_shot(value)?;
        let mut request = Self {
            target,
            max_lag_wait: None,
            expect: None,
            end_blockers: false,
        };
        let mut keys = BTreeSet::new();
        for (key, argument) in pairs {
            if !keys.insert(key) {
                return Err(RequestError::RepeatedKey {
                    value: value.to_owned(),
                    key: key.to_owned(),
                });
            }
            request.set(value, key, argument)?;
        }
        Ok(request)
    }

    fn set(&mut self, value: &str, key: &str, argument: &str) -> Result<(), RequestError> {
        match key {
            "maxLagWait" => {
                let out = || RequestError::MaxLagWait {
                    value: value.to_owned(),
                    given: argument.to_owned(),
                };
                let span: ConfigDuration = argument.parse().map_err(|_| out())?;
                if span.get() < MAX_LAG_WAIT.0 || span.get() > MAX_LAG_WAIT.1 {
                    return Err(out());
                }
                self.max_lag_wait = Some(span);
                Ok(())
            }
            "expect" => {
                self.expect = Some(SiteName::new(argument));
                Ok(())
            }
            "endBlockers" => {
                self.end_blockers = argument.parse().map_err(|_| RequestError::EndBlockers {
                    value: value.to_owned(),
                    given: argument.to_owned(),
                })?;
                Ok(())
            }
            _ => Err(RequestError::UnknownKey {
                value: value.to_owned(),
                key: key.to_owned(),
            }),
        }
    }
}

/// A parsed value of the dry-run annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DryRunRequest {
    /// The request to evaluate.
    pub request: PlannedFailoverRequest,
    /// Distinguishes this dry run from others. It has no other meaning.
    pub id: String,
}

impl DryRunRequest {
    /// Parses the annotation's value.
    ///
    /// # Errors
    /// When the value is not a valid request with exactly one `id`.
    pub fn parse(value: &str) -> Result<Self, RequestError> {
        if value.len() > LONGEST_VALUE {
            return Err(RequestError::TooLong);
        }
        let missing = || RequestError::Pair {
            value: value.to_owned(),
            pair: "id".to_owned(),
        };
        let (ids, others): (Vec<&str>, Vec<&str>) = value.split(':').partition(|pair| pair.starts_with("id="));
        let [id] = ids.as_slice() else { return Err(missing()) };
        let id = id
            .strip_prefix("id=")
            .filter(|id| !id.is_empty() && id.chars().all(is_value_char));
        Ok(Self {
            id: id.ok_or_else(missing)?.to_owned(),
            request: PlannedFailoverRequest::parse(&others.join(":"))?,
        })
    }
}

impl fmt::Display for DryRunRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:id={}", self.request, self.id)
    }
}

impl fmt::Display for PlannedFailoverRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.target)?;
        if let Some(span) = self.max_lag_wait {
            write!(f, ":maxLagWait={span}")?;
        }
        if let Some(site) = &self.expect {
            write!(f, ":expect={site}")?;
        }
        if self.end_blockers {
            write!(f, ":endBlockers=true")?;
        }
        Ok(())
    }
}

/// The value `<runID>:since=<YYYYMMDDThhmmssZ>` of the per-run annotations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSince {
    /// The run.
    pub run_id: RunId,
    /// When the annotated state began.
    pub since: Timestamp,
}

/// An error parsing a [`RunSince`].
#[derive(Debug, thiserror::Error)]
pub enum RunSinceError {
    /// The value does not have the expected format.
    #[error("{0:?} is not <runID>:since=<YYYYMMDDThhmmssZ>")]
    Form(String),
    /// The run ID is invalid.
    #[error("{value:?} does not contain a valid run ID")]
    RunId {
        /// The whole value.
        value: String,
        /// The UUID parse error.
        #[source]
        source: uuid::Error,
    },
    /// The time is invalid.
    #[error(transparent)]
    Time(#[from] ParseTimestampError),
}

impl RunSince {
    /// Parses the value.
    ///
    /// # Errors
    /// When the value has a different format.
    pub fn parse(value: &str) -> Result<Self, RunSinceError> {
        let (run_id, since) = value
            .split_once(":since=")
            .ok_or_else(|| RunSinceError::Form(value.to_owned()))?;
        let run_id = run_id.parse().map_err(|source| RunSinceError::RunId {
            value: value.to_owned(),
            source,
        })?;
        Ok(Self {
            run_id,
            since: Timestamp::from_compact_str(since)?,
        })
    }
}

impl fmt::Display for RunSince {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:since={}", self.run_id, self.since.to_compact_string())
    }
}

/// The site that an administrator chose for an emergency failover. `None` if the value names another run or is
/// malformed.
pub fn emergency_choice(value: &str, run_id: RunId) -> Option<SiteName> {
    let (run, site) = value.split_once(":site=")?;
    let is_site = !site.is_empty() && site.chars().all(is_value_char);
    (is_site && run.parse() == Ok(run_id)).then(|| SiteName::new(site))
}

const fn is_value_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '/' | '+' | '-')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The parser accepts a bare site and a site with overrides. spec: PF-REQ-01, PF-REQ-02, PF-REQ-03, X-CAS-01
    #[test]
    fn requests_are_read() {
        let bare = PlannedFailoverRequest::parse("pdx").unwrap();
        assert_eq!(
            bare,
            PlannedFailoverRequest {
                target: "pdx".into(),
                max_lag_wait: None,
                expect: None,
                end_blockers: false,
            }
        );
        let full = PlannedFailoverRequest::parse("pdx:maxLagWait=30s:expect=iad:endBlockers=true").unwrap();
        assert!(full.end_blockers);
        assert_eq!(full.max_lag_wait, Some(ConfigDuration::seconds(30)));
        assert_eq!(full.expect, Some("iad".into()));
    }

    /// A value of the maximum annotation size is rejected with a short error. So is its truncated form, which still
    /// matches the original.
    #[test]
    fn a_huge_value_is_refused_in_a_few_words() {
        for filler in ["a", "\u{1}", "é", "pdx:"] {
            let value = filler.repeat(256 * 1024 / filler.len());
            let told = told(&value);
            assert!(told.len() <= LONGEST_VALUE + 4 && value.starts_with(told));
            assert!(is_told(Some(&value), told) && is_told(Some(told), &value) && !is_told(None, told));
            for value in [value.as_str(), told] {
                let error = PlannedFailoverRequest::parse(value).unwrap_err();
                assert_eq!(error, RequestError::TooLong);
                assert!(error.to_string().len() < 100);
                assert_eq!(DryRunRequest::parse(value), Err(RequestError::TooLong));
            }
        }
        assert_eq!(told("pdx:maxLagWait=30s"), "pdx:maxLagWait=30s");
    }

    /// A dry run is a request with exactly one `id`. spec: X-DRY-01
    #[test]
    fn dry_runs_are_read() {
        let value = "pdx:expect=iad:id=a1";
        let read = DryRunRequest::parse(value).unwrap();
        assert_eq!((read.id.as_str(), read.to_string().as_str()), ("a1", value));
        assert_eq!(read.request.expect, Some("iad".into()));
        for value in [
            "pdx",
            "pdx:id=",
            "pdx:id=a:id=b",
            ":id=a",
            "pdx:id=a b",
            "pdx:colour=red:id=a",
        ] {
            assert!(DryRunRequest::parse(value).is_err(), "{value}");
        }
    }

    /// Each malformed value is rejected with an error that quotes it. spec: PF-REQ-02, PF-REQ-03, PF-REQ-04
    #[test]
    fn malformed_requests_are_refused() {
        let cases = [
            "",
            ":maxLagWait=5s",
            "pdx:",
            "pdx:maxLagWait",
            "pdx:maxLagWait=",
            "pdx:=5s",
            "pdx:maxLagWait=5s:maxLagWait=6s",
            "pdx:colour=red",
            "pdx:endBlockers=yes",
            "pdx:endBlockers=true:endBlockers=true",
            "pdx:maxLagWait=0s",
            "pdx:maxLagWait=999ms",
            "pdx:maxLagWait=61m",
            "pdx:maxLagWait=soon",
            "pdx :maxLagWait=5s",
            "pdx:maxLagWait= 5s",
            "pdx:maxLagWait=5s ",
            "p,dx",
            "pdx=iad",
            "pdx:maxLagWait=5s=6s",
            "pdx\n",
        ];
        for value in cases {
            let error = PlannedFailoverRequest::parse(value).unwrap_err();
            assert!(error.to_string().contains(&format!("{value:?}")), "{value:?}: {error}");
        }
    }

    /// The error for stray white space or quotes shows the corrected value, and the error for a duration gives an
    /// example. spec: PF-REQ-03
    #[test]
    fn the_correct_spelling_is_suggested() {
        for (value, words) in [
            ("pdx ", "; use pdx"),
            ("\"pdx\"", "; use pdx"),
            ("pdx:maxLagWait=30", "like 30s or 5m"),
            ("pdx:maxLagWait=5M", "like 30s or 5m"),
        ] {
            let error = PlannedFailoverRequest::parse(value).unwrap_err().to_string();
            assert!(error.ends_with(words), "{error}");
        }
        for value in ["p,dx ", "iad pdx"] {
            let error = PlannedFailoverRequest::parse(value).unwrap_err().to_string();
            assert!(!error.contains("; use"), "{error}");
        }
    }

    /// The bounds themselves are allowed. spec: PF-REQ-03
    #[test]
    fn the_bounds_are_allowed() {
        for value in [
            "pdx:maxLagWait=1s",
            "pdx:maxLagWait=1h",
            "pdx:maxLagWait=3600s",
            "pdx:maxLagWait=60m",
        ] {
            assert!(PlannedFailoverRequest::parse(value).is_ok(), "{value}");
        }
    }

    /// The per-run annotations round-trip. spec: PF-CLM-06, PF-DUR-03
    #[test]
    fn run_since_reads_back() {
        let text = "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10:since=20260420T143209Z";
        assert_eq!(RunSince::parse(text).unwrap().to_string(), text);
        assert!(RunSince::parse("6f1c2a4e:since=20260420T143209Z").is_err());
        assert!(RunSince::parse("6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10").is_err());
    }

    proptest! {
        /// The parser never panics, and every accepted request round-trips.
        #[test]
        fn any_value_is_read_or_refused(value in ".{0,60}") {
            if let Ok(request) = PlannedFailoverRequest::parse(&value) {
                prop_assert_eq!(PlannedFailoverRequest::parse(&request.to_string()).unwrap(), request);
            }
        }
    }
}
