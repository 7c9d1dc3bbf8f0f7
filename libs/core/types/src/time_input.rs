//! Parses times in the forms in which people type them.

use jiff::tz::TimeZone;
use jiff::{Span, civil};

const EXAMPLES: &str = r#""2026-04-20 03:00 UTC", 2026-04-20T03:00+02:00 or "03:00 Europe/Berlin""#;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Past,
    Future,
}

/// Parses a time such as `2h` or `03:00 UTC`. A time of day means its next occurrence.
///
/// # Errors
/// With the reason and an example, if the text is no time or could mean several.
pub fn parse_future(text: &str, now: jiff::Timestamp) -> Result<jiff::Timestamp, String> {
    parse_time_at(text, now, Direction::Future)
}

/// Parses a time such as `10 minutes ago` or `03:00 UTC`. A time of day means its last occurrence.
///
/// # Errors
/// With the reason and an example, if the text is no time or could mean several.
pub fn parse_past(text: &str, now: jiff::Timestamp) -> Result<jiff::Timestamp, String> {
    parse_time_at(text, now, Direction::Past)
}

fn parse_time_at(text: &str, now: jiff::Timestamp, direction: Direction) -> Result<jiff::Timestamp, String> {
    let text = text.trim();
    // A span can also be written as 03:00:00, which a user would mean as a time of day.
    if let Some(span) = text
        .to_lowercase()
        .trim_start_matches("in ")
        .parse::<Span>()
        .ok()
        .filter(|_| !text.contains(':'))
    {
        if direction == Direction::Past && span.is_positive() {
            return Err(r#"that is in the future; write it like "10 minutes ago""#.to_owned());
        }
        let shifted = now.to_zoned_datetime(TimeZone::UTC).checked_add(span);
        return shifted.map(|time| time.timestamp()).map_err(|error| error.to_string());
    }
    if let Ok(time) = text
        .parse()
        .or_else(|_| text.parse::<jiff::ZonedDateTime>().map(|time| time.timestamp()))
    {
        return Ok(time);
    }
    let invalid = || match direction {
        Direction::Past => format!(r#"not a time; write it like "10 minutes ago", {EXAMPLES}"#),
        Direction::Future => format!("not a time; write it like 2h, {EXAMPLES}"),
    };
    let (local, name) = split_zone(text);
    let (date_time, time_of_day) = (local.parse::<civil::DateTime>().ok(), local.parse::<civil::Time>().ok());
    if date_time.is_none() && time_of_day.is_none() {
        return Err(invalid());
    }
    let name = name
        .ok_or_else(|| format!(r#"the time zone is missing; add one, as in "{text} UTC" or "{text} Europe/Berlin""#))?;
    let zone = parse_zone(name)?;
    let nearest = |time| {
        let today = zone.to_datetime(now);
        let date = match direction {
            Direction::Future if time <= today.time() => today.date().tomorrow().ok(),
            Direction::Past if time > today.time() => today.date().yesterday().ok(),
            Direction::Future | Direction::Past => Some(today.date()),
        };
        date.map(|date| date.to_datetime(time))
    };
    let local = date_time.or_else(|| nearest(time_of_day?)).ok_or_else(invalid)?;
    let time = zone.to_ambiguous_zoned_datetime(local);
    if time.is_ambiguous() {
        return Err(format!(
            "{local} is skipped or repeated in {name}, because the clocks change; give an offset such as +02:00"
        ));
    }
    let time = time.unambiguous().map_err(|_| format!("{local} is out of range"))?;
    // The database has a zone CET that observes summer time, which is not what its name says in July.
    let is_abbreviation = zone
        .iana_name()
        .is_some_and(|name| !name.contains('/') && name.chars().all(|c| c.is_ascii_uppercase()));
    let in_effect = time.strftime("%Z").to_string();
    if is_abbreviation && !in_effect.eq_ignore_ascii_case(name) && zone != TimeZone::UTC {
        return Err(format!(
            "{name} is ambiguous on that date; give a zone such as Europe/Berlin, or an offset such as +02:00"
        ));
    }
    Ok(time.timestamp())
}

/// Splits off a zone that is the last word, or an offset that follows the time directly.
fn split_zone(text: &str) -> (&str, Option<&str>) {
    let is_zone = |word: &str| word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '+' || c == '-');
    if let Some((local, zone)) = text.rsplit_once(' ').filter(|(_, word)| is_zone(word)) {
        return (local.trim_end(), Some(zone));
    }
    let after_time = text.find(':').unwrap_or(text.len());
    let start = text
        .char_indices()
        .find(|(index, c)| *index > after_time && (c.is_ascii_alphabetic() || ['+', '-'].contains(c)));
    let parts = start.and_then(|(index, _)| text.split_at_checked(index));
    parts.map_or((text, None), |(local, zone)| (local, Some(zone)))
}

fn parse_zone(name: &str) -> Result<TimeZone, String> {
    let upper = name.to_ascii_uppercase();
    let offset = ["UTC", "GMT", "Z"]
        .iter()
        .find_map(|prefix| upper.strip_prefix(prefix))
        .unwrap_or(&upper);
    let zone = match offset.split_at_checked(1) {
        None => Some(TimeZone::UTC),
        Some((sign @ ("+" | "-"), digits)) => {
            let padding = if digits.split(':').next().is_some_and(|hours| hours.len() == 1) {
                "0"
            } else {
                ""
            };
            jiff::fmt::temporal::DateTimeParser::new()
                .parse_time_zone(format!("{sign}{padding}{digits}"))
                .ok()
        }
        Some(_) => TimeZone::get(name).ok(),
    };
    zone.ok_or_else(|| {
        format!("unknown time zone {name}; give a zone such as America/New_York, or an offset such as -05:00")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        parse_future(text, "2026-12-30T12:00:00Z".parse().unwrap()).map(|time| time.to_string())
    }

    /// Durations, offsets and named zones all give the moment that the user means.
    #[test]
    fn times_are_accepted_as_people_type_them() {
        for text in [
            "15h",
            "in 14h 60m",
            "2026-12-31T03:00:00Z",
            "2026-12-31 03:00 UTC",
            "2026-12-31 03:00 utc",
            "2026-12-31 03:00UTC",
            "2026-12-31 05:00+02:00",
            "2026-12-31 05:00 +0200",
            "2026-12-31 05:00 UTC+2",
            "2026-12-30 22:00 -05",
            "2026-12-31 04:00 Europe/Berlin",
            "2026-12-31T04:00[Europe/Berlin]",
            "03:00 UTC",
            "03:00:00Z",
            "22:00 America/New_York",
        ] {
            assert_eq!(parse(text).as_deref(), Ok("2026-12-31T03:00:00Z"), "{text}");
        }
    }

    /// A time that could mean several moments is refused with the reason.
    #[test]
    fn an_unclear_time_is_refused() {
        for (text, reason) in [
            ("2026-12-31 03:00", "time zone is missing"),
            ("2026-12-31T03:00:00", "time zone is missing"),
            ("03:00:00", "time zone is missing"),
            ("2026-12-31 03:00 Mars/Base", "unknown time zone"),
            ("2027-03-28 02:30 Europe/Berlin", "skipped or repeated"),
            ("2027-07-01 03:00 CET", "such as"),
            ("9999-12-31T23:59:59Z", "out of range"),
            ("tomorrow", "not a time"),
        ] {
            assert!(
                parse(text).is_err_and(|error| error.contains(reason)),
                "{text}: {:?}",
                parse(text)
            );
        }
    }

    /// A restore point keeps its fraction, and a relative one lies in the past.
    #[test]
    fn a_restore_point_is_exact() {
        let parse = |text| parse_past(text, "2026-04-21T00:05:30.25Z".parse().unwrap());
        for text in [
            "10 hours ago",
            "600 Minutes ago",
            "10h ago",
            "14:05:30.25 UTC",
            "07:05:30.25 -07",
            "2026-04-20T14:05:30.25Z",
            "2026-04-20 14:05:30.250000 UTC",
            "2026-04-20 16:05:30.25+02:00",
            "2026-04-20 09:05:30,25 -0500",
            " 2026-04-20 16:05:30.25 Europe/Berlin",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), "2026-04-20T14:05:30.25Z", "{text}");
        }
        for (text, reason) in [
            ("2026-04-20 14:05:30", "time zone is missing"),
            ("2h", "in the future"),
            ("", "not a time"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
