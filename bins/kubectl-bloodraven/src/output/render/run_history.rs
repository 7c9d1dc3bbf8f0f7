//! Renders bus messages: the list of a group's runs, or the history of one run.

use bloodraven_messages::v1::{Message, Payload};
use bloodraven_types::{RunId, Timestamp};
use serde_json::Value;

use super::columns::{columns, table};
use super::formatting::{PLACEHOLDER, or_placeholder};

/// The longest value that is printed in full. GTID sets are usually longer.
const MAX_VALUE_LENGTH: usize = 48;

/// Renders the runs that the messages belong to, ordered by their first message.
pub(crate) fn runs(messages: &[Message]) -> String {
    let messages = &in_time_order(messages);
    let mut ids: Vec<RunId> = Vec::new();
    for message in messages {
        if !ids.contains(&message.about.run_id) {
            ids.push(message.about.run_id);
        }
    }
    let heading = ["RUN", "FIRST-MESSAGE", "FROM", "TO", "PHASE", "OUTCOME", "MESSAGES"];
    table(&heading, ids.into_iter().map(|id| run_row(id, messages)))
}

/// The stream's order differs, because records are published only after the write outage.
fn in_time_order(messages: &[Message]) -> Vec<&Message> {
    let mut sorted: Vec<&Message> = messages.iter().collect();
    sorted.sort_by_key(|message| (message.time, message.about.revision));
    sorted
}

fn run_row(id: RunId, messages: &[&Message]) -> Vec<String> {
    let own: Vec<_> = messages.iter().filter(|message| message.about.run_id == id).collect();
    let records = own
        .iter()
        .filter_map(|message| Some((message.about.revision, record_cells(&message.payload)?)));
    let latest = records.max_by_key(|(revision, _)| *revision);
    let mut cells = vec![
        id.to_string(),
        or_placeholder(own.first().map(|message| message.time.to_precise_string())),
    ];
    cells.extend(latest.map_or_else(|| [PLACEHOLDER; 4].map(str::to_owned), |(_, cells)| cells));
    cells.push(own.len().to_string());
    cells
}

/// The source, target, phase and outcome in a record of either kind.
fn record_cells(payload: &Payload) -> Option<[String; 4]> {
    match payload {
        Payload::Record(record) => {
            let run = &record.planned_failover;
            let outcome = run.result.as_ref().map(|result| {
                let reason = result.reason.map(|reason| format!(":{reason}")).unwrap_or_default();
                format!("{}{reason}", result.outcome)
            });
            Some([
                or_placeholder(run.source_site.as_ref()),
                run.target_site.to_string(),
                run.phase.to_string(),
                or_placeholder(outcome),
            ])
        }
        Payload::Emergency(record) => {
            let run = &record.emergency;
            Some([
                or_placeholder(run.source_site.as_ref()),
                or_placeholder(run.target_site.as_ref()),
                run.phase.to_string(),
                or_placeholder(run.result.as_ref().map(|result| result.outcome)),
            ])
        }
        Payload::Fact(_) | Payload::Command(_) => None,
    }
}

/// Renders one line per message, in time order: time, offset from the first message, revision, kind, name, sender and
/// content.
pub(crate) fn message_log(messages: &[Message]) -> String {
    let messages = in_time_order(messages);
    let Some(first) = messages.first() else {
        return "the stream has no messages for this run\n".to_owned();
    };
    let rows: Vec<Vec<String>> = messages.iter().map(|message| line(message, first.time)).collect();
    columns(&rows)
}

fn line(message: &Message, first: Timestamp) -> Vec<String> {
    let clock = message.time.inner().strftime("%H:%M:%S%.3fZ").to_string();
    let since = message.time.since(first).as_millis();
    vec![
        clock,
        format!("+{since} ms"),
        format!("r{}", message.about.revision),
        message.payload.kind().to_string(),
        message.payload.name().to_owned(),
        message.source.clone(),
        summarize_payload(&message.payload),
    ]
}

/// Summarizes a payload: the message of a record, or the fields of a fact or command.
fn summarize_payload(payload: &Payload) -> String {
    let data = match payload {
        Payload::Record(record) => return record.planned_failover.message.clone(),
        Payload::Emergency(record) => return record.emergency.message.clone(),
        Payload::Fact(fact) => serde_json::to_value(fact),
        Payload::Command(command) => serde_json::to_value(command),
    };
    let data = data.unwrap_or_default();
    let Some(fields) = data.get("data").and_then(Value::as_object) else {
        return PLACEHOLDER.to_owned();
    };
    let shown: Vec<String> = fields
        .iter()
        .filter_map(|(key, value)| Some(format!("{key}={}", abbreviate(value)?)))
        .collect();
    shown.join(" ")
}

/// Formats a value on one line and truncates it. `None` for a null or empty value.
fn abbreviate(value: &Value) -> Option<String> {
    let text = match value {
        Value::Null => return None,
        Value::String(text) if text.is_empty() => return None,
        Value::Array(items) if items.is_empty() => return None,
        Value::String(text) => text.replace('\n', ""),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    };
    if text.chars().count() <= MAX_VALUE_LENGTH {
        return Some(text);
    }
    let start: String = text.chars().take(MAX_VALUE_LENGTH - 1).collect();
    Some(format!("{start}…"))
}
