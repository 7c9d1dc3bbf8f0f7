//! Annotations: their keys, and the one grammar of one-shot actions `<subject>(:<key>=<value>)*` (PF-REQ-02).

use std::collections::BTreeSet;
use std::fmt;

use crate::bounds::MAX_LAG_WAIT;
use crate::ids::{RunId, SiteName};
use crate::time::{ConfigDuration, ParseTimestampError, Timestamp};

/// Asks for a planned failover: `<site>[:maxLagWait=<duration>][:expect=<site>][:endBlockers=true]` (PF-REQ-01).
pub const PLANNED_FAILOVER: &str = "bloodraven.shipstream.io/planned-failover";
/// Asks for a dry run: a planned-failover request with a name of its own, `<site>:id=<name>` and the overrides of one
/// (X-DRY-01). It is answered in `status.plannedFailoverDryRun`, and the program that asked removes it.
pub const DRY_RUN: &str = "bloodraven.shipstream.io/planned-failover-dry-run";
/// Withdraws a planned failover that waits in admission: `<runID>`. While the request's own annotation still stands, removing that does the same.
/// It goes with the end of the run.
pub const CANCEL: &str = "bloodraven.shipstream.io/cancel-planned-failover";
/// Written by the status writer when it removes a request that has overwritten that of a waiting run: `<runID>` of the run, which goes on
/// waiting without its annotation. It goes with the end of the run.
pub const OVERWRITTEN: &str = "bloodraven.shipstream.io/planned-failover-overwritten";
/// With `true` an emergency replaces the lost primary of a group whose write lease is switched off, though nothing proves that the old one has
/// stopped: two sites may take writes at once. It is there to show what the lease is for.
pub const EMERGENCY_WITHOUT_LEASE: &str = "bloodraven.shipstream.io/emergency-without-lease";
/// Acknowledges an automation hold: `<runID>` (PF-HLD-04).
pub const ACKNOWLEDGE_HOLD: &str = "bloodraven.shipstream.io/acknowledge-planned-failover-hold";
/// Since when status writes fail: `<runID>:since=<time>` (PF-DUR-03).
pub const STALL_SINCE: &str = "bloodraven.shipstream.io/planned-failover-stall-since";
/// Since when no topology manager answers: `<runID>:since=<time>` (PF-DUR-09).
pub const MANAGER_ABSENT_SINCE: &str = "bloodraven.shipstream.io/planned-failover-manager-absent-since";
/// The claim is released, the promotion confirmed and recorded: `<runID>:since=<time>` (PF-CLM-06).
pub const CONFIRMED: &str = "bloodraven.shipstream.io/planned-failover-confirmed";
/// The terminal marker, JSON (PF-DUR-04).
pub const TERMINAL: &str = "bloodraven.shipstream.io/planned-failover-terminal";
/// The end that a terminal marker stands for, in full, as JSON: it stays when the marker is removed by hand (PF-DUR-07).
pub const ENDED: &str = "bloodraven.shipstream.io/planned-failover-ended";
/// The token that settles an ambiguous status write (PF-DUR-02).
pub const STATUS_FENCE: &str = "bloodraven.shipstream.io/planned-failover-status-fence";
/// The claim of a repair that makes a primary writable again while the status cannot be written: `status.claim` as JSON. Every
/// program counts it like that one (PF-CLM-01).
pub const RECOVERY_CLAIM: &str = "bloodraven.shipstream.io/recovery-claim";
/// The out-of-band failover record: RFC 3339 time of the last failover.
pub const LAST_FAILOVER: &str = "bloodraven.shipstream.io/last-failover";
/// The out-of-band failover record: its target.
pub const LAST_FAILOVER_TARGET: &str = "bloodraven.shipstream.io/last-failover-target";
/// The out-of-band failover record: the fenced set its target held.
pub const LAST_FAILOVER_WATERMARK: &str = "bloodraven.shipstream.io/last-failover-watermark";
/// A human's choice among histories that have parted, or of a loss that is known: `<runID>:site=<site>` (report B11).
pub const EMERGENCY_CHOICE: &str = "bloodraven.shipstream.io/emergency-choice";

/// Asks for a site's data to be replaced by another site's: `<site>:gtidPrefix=<prefix>` or `<site>:confirm=<group>`.
pub const RECLONE_SITE: &str = "bloodraven.shipstream.io/reclone-site";

/// The sites that an administrator works on: `<site>[,<site>]`. A paused site is not repaired, promoted, read from or counted as an
/// acknowledger. It is still fenced if it is writable.
pub const PAUSED_SITES: &str = "bloodraven.shipstream.io/paused-sites";
/// Accepts the data of sites that may differ from the primary's: `<site>=<time>[,<site>=<time>]`. Problems that were first seen up to that
/// RFC 3339 time no longer require a reclone.
pub const ACCEPTED_DATA: &str = "bloodraven.shipstream.io/accepted-data";

/// The most bytes that the value of a one-shot action has: two of the longest site names and every override fit twice. An annotation may
/// have 256 KiB, which no Event, log line or message is to carry.
pub const LONGEST_VALUE: usize = 512;

/// What is told of an annotation's value. One that is too long is told by its beginning, which is refused for its length as well.
pub fn told(value: &str) -> &str {
    let end = (LONGEST_VALUE + 1..value.len()).find(|end| value.is_char_boundary(*end));
    end.and_then(|end| value.get(..end)).unwrap_or(value)
}

/// Whether an annotation still has the value of which that was told.
pub fn is_told(annotation: Option<&str>, value: &str) -> bool {
    annotation.is_some_and(|annotation| told(annotation) == told(value))
}

/// One read value of the planned-failover annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFailoverRequest {
    /// The site to promote.
    pub target: SiteName,
    /// Overrides `spec.plannedFailover.maxLagWait`.
    pub max_lag_wait: Option<ConfigDuration>,
    /// Refuse unless this site is active (X-CAS-01).
    pub expect: Option<SiteName>,
    /// Do not wait for what would hold the fence up on the source: the fence ends it after its grace (X-BUSY-01).
    pub end_blockers: bool,
}

/// Why a value is no request. The text is for the Event, so it names what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// More than [`LONGEST_VALUE`].
    #[error(
        "the value has more than {} bytes; write <site> or <site>:maxLagWait=30s",
        LONGEST_VALUE
    )]
    TooLong,
    /// Nothing before the first colon.
    #[error("{value:?} names no site; write <site> or <site>:maxLagWait=30s")]
    NoSite {
        /// The whole value.
        value: String,
    },
    /// White space or another character outside the grammar.
    #[error("{value:?} has {character:?}, which is outside A-Za-z0-9._/+-{}", spelled(value))]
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
    /// A key twice.
    #[error("{value:?} has the key {key:?} twice")]
    RepeatedKey {
        /// The whole value.
        value: String,
        /// The key.
        key: String,
    },
    /// A key that is not known.
    #[error("{value:?} has the unknown key {key:?}; known are maxLagWait, expect and endBlockers")]
    UnknownKey {
        /// The whole value.
        value: String,
        /// The key.
        key: String,
    },
    /// Neither true nor false.
    #[error("{value:?} has endBlockers={given}, which is neither true nor false")]
    EndBlockers {
        /// The whole value.
        value: String,
        /// What was given.
        given: String,
    },
    /// A duration that cannot be read or is out of bounds.
    #[error("{value:?} has maxLagWait={given}, which is no duration from 1s to 1h, like 30s or 5m")]
    MaxLagWait {
        /// The whole value.
        value: String,
        /// What was given.
        given: String,
    },
}

/// The keys of a one-shot action and their values, as they are written.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// Reads the value of a one-shot action, `<subject>(:<key>=<value>)*`, whatever its keys mean (PF-REQ-02).
pub(crate) fn one_shot(value: &str) -> Result<(SiteName, Pairs<'_>), RequestError> {
    if value.len() > LONGEST_VALUE {
        return Err(RequestError::TooLong);
    }
    let whole = || value.to_owned();
    let outside = |c: &char| !allowed(*c) && *c != ':' && *c != '=';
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

/// The value without what slips in when it is copied, if that makes a request of it.
fn spelled(value: &str) -> String {
    let slips = |character: char| character.is_whitespace() || matches!(character, '"' | '\'' | '`');
    let bare = value.trim_matches(slips);
    if bare != value && PlannedFailoverRequest::parse(bare).is_ok() {
        format!("; write {bare}")
    } else {
        String::new()
    }
}

impl RequestError {
    /// The site that the value asks for as far as it can be told, for the metric's label (PF-REQ-03).
    pub fn requested_site(value: &str) -> SiteName {
        let subject = value.split(':').next().unwrap_or_default();
        let valid = !subject.is_empty() && subject.len() <= 63 && subject.chars().all(allowed);
        SiteName::new(if valid { subject } else { "invalid" })
    }
}

impl PlannedFailoverRequest {
    /// Reads the annotation's value.
    ///
    /// # Errors
    /// When it does not follow the grammar, or an override is unknown, repeated or out of bounds (PF-REQ-04).
    pub fn parse(value: &str) -> Result<Self, RequestError> {
        let (target, pairs) = one_shot(value)?;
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

/// One read value of the dry-run annotation: the request that would be made. The name only tells one dry run from the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DryRunRequest {
    /// The request that would be made.
    pub request: PlannedFailoverRequest,
    /// Which dry run it is.
    pub id: String,
}

impl DryRunRequest {
    /// Reads the annotation's value.
    ///
    /// # Errors
    /// When it is no request with an `id`.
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
            .filter(|id| !id.is_empty() && id.chars().all(allowed));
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
    /// Since when.
    pub since: Timestamp,
}

/// Why a value is no run with a time.
#[derive(Debug, thiserror::Error)]
pub enum RunSinceError {
    /// The parts are not there.
    #[error("{0:?} is not <runID>:since=<YYYYMMDDThhmmssZ>")]
    Form(String),
    /// The id is none.
    #[error("{value:?} names no run")]
    RunId {
        /// The whole value.
        value: String,
        /// What the id's parser says.
        #[source]
        source: uuid::Error,
    },
    /// The time is none.
    #[error(transparent)]
    Time(#[from] ParseTimestampError),
}

impl RunSince {
    /// Reads the value.
    ///
    /// # Errors
    /// When it has another form.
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

/// The site that a human has chosen for an emergency; nothing when the value names another run or has another form.
pub fn emergency_choice(value: &str, run_id: RunId) -> Option<SiteName> {
    let (run, site) = value.split_once(":site=")?;
    let is_site = !site.is_empty() && site.chars().all(allowed);
    (is_site && run.parse() == Ok(run_id)).then(|| SiteName::new(site))
}

const fn allowed(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '/' | '+' | '-')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The grammar reads a bare site and its overrides. spec: PF-REQ-01, PF-REQ-02, PF-REQ-03, X-CAS-01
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

    /// A value as long as an annotation can be is refused in a few words, and so is the beginning that is told of it, which still stands for
    /// the whole.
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

    /// A dry run is a request with a name; without one, or with two, it is none. spec: X-DRY-01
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

    /// Each malformed value is refused, and the refusal quotes it. spec: PF-REQ-02, PF-REQ-03, PF-REQ-04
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

    /// What was copied with a blank or in quotation marks is told as it is to be written, and a duration has an example. spec: PF-REQ-03
    #[test]
    fn the_right_spelling_is_told() {
        for (value, words) in [
            ("pdx ", "; write pdx"),
            ("\"pdx\"", "; write pdx"),
            ("pdx:maxLagWait=30", "like 30s or 5m"),
            ("pdx:maxLagWait=5M", "like 30s or 5m"),
        ] {
            let error = PlannedFailoverRequest::parse(value).unwrap_err().to_string();
            assert!(error.ends_with(words), "{error}");
        }
        for value in ["p,dx ", "iad pdx"] {
            let error = PlannedFailoverRequest::parse(value).unwrap_err().to_string();
            assert!(!error.contains("write"), "{error}");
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

    /// The per-run annotations read back what was written. spec: PF-CLM-06, PF-DUR-03
    #[test]
    fn run_since_reads_back() {
        let text = "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10:since=20260420T143209Z";
        assert_eq!(RunSince::parse(text).unwrap().to_string(), text);
        assert!(RunSince::parse("6f1c2a4e:since=20260420T143209Z").is_err());
        assert!(RunSince::parse("6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10").is_err());
    }

    proptest! {
        /// No value makes the parser fail otherwise than by an error, and what it accepts reads back as itself.
        #[test]
        fn any_value_is_read_or_refused(value in ".{0,60}") {
            if let Ok(request) = PlannedFailoverRequest::parse(&value) {
                prop_assert_eq!(PlannedFailoverRequest::parse(&request.to_string()).unwrap(), request);
            }
        }
    }
}
