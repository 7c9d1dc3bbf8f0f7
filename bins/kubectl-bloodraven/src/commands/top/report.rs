//! Prints a server's activity, with the likeliest cause of slowness first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::activity::{Activity, ServerSession};
use super::statements::Statement;
use crate::output::render::columns::table;
use crate::output::render::formatting::{PLACEHOLDER, duration_text};

/// The least share of the interval that a digest must take to be shown. The controllers' probes normally stay below it.
const MIN_LOAD: f64 = 0.05;
/// The least age of a statement or transaction to be shown. The server counts whole seconds, so 1 may be a moment.
const MIN_SECONDS: u64 = 2;
const MAX_STATEMENT_CHARS: usize = 160;

/// The connections, and at most `limit` rows of each table that has any.
pub(super) fn render(activity: &Activity, limit: usize) -> String {
    let tables: [(_, &[&str], _); 3] = [
        (
            "Sessions that block others",
            &["SESSION", "USER", "WAITING", "LOCK", "STATE", "LAST STATEMENT"],
            blockers(activity),
        ),
        (
            "Long statements and transactions",
            &["SESSION", "USER", "TIME", "STATE", "LAST STATEMENT"],
            long_sessions(activity),
        ),
        (
            "Statements that took the most time",
            &["LOAD", "PER SECOND", "AVERAGE", "ROWS READ", "SCHEMA", "STATEMENT"],
            statements(activity),
        ),
    ];
    let mut text = connections(activity, limit);
    if tables.iter().all(|(_, _, rows)| rows.is_empty()) {
        text += "No lock waits, and no statement took noticeable time.\n";
    }
    for (title, heading, rows) in tables.into_iter().filter(|(_, _, rows)| !rows.is_empty()) {
        let omitted = if rows.len() > limit {
            format!(" ({limit} of {})", rows.len())
        } else {
            String::new()
        };
        text += &format!("\n{title}{omitted}:\n{}", table(heading, rows.into_iter().take(limit)));
    }
    text
}

fn connections(activity: &Activity, limit: usize) -> String {
    let clients = Vec::from_iter(activity.sessions.values().filter(|session| session.is_client));
    let mut by_user = BTreeMap::<&str, usize>::new();
    for client in &clients {
        *by_user.entry(&client.user).or_default() += 1;
    }
    let mut by_user = Vec::from_iter(by_user);
    by_user.sort_by_key(|(_, count)| Reverse(*count));
    let users = by_user
        .iter()
        .take(limit)
        .map(|(user, count)| format!("; {user} {count}"));
    let executing = clients.iter().filter(|client| client.is_executing()).count();
    format!(
        "{} of {} connections, {executing} executing{}\n",
        clients.len(),
        activity.max_connections,
        String::from_iter(users)
    )
}

fn blockers(activity: &Activity) -> Vec<Vec<String>> {
    let mut blockers = Vec::from_iter(&activity.blockers);
    blockers.sort_by_key(|blocker| Reverse(blocker.waiting));
    let ended = ServerSession {
        state: "no session; see XA RECOVER".to_owned(),
        ..ServerSession::default()
    };
    let rows = blockers.into_iter().filter_map(|blocker| {
        // A session that is missing has connected since the sessions were read.
        let session = if blocker.id == 0 {
            &ended
        } else {
            activity.sessions.get(&blocker.id)?
        };
        Some(vec![
            blocker.id.to_string(),
            cell(&session.user),
            blocker.waiting.to_string(),
            cell(&blocker.object),
            state(session),
            cell(&session.statement),
        ])
    });
    rows.collect()
}

fn long_sessions(activity: &Activity) -> Vec<Vec<String>> {
    let age = |session: &ServerSession| {
        session
            .transaction_seconds
            .max(session.is_executing().then_some(session.seconds))
    };
    let clients = activity.sessions.iter().filter(|(_, session)| session.is_client);
    let aged = clients.filter_map(|(id, session)| Some((id, session, age(session).filter(|age| *age >= MIN_SECONDS)?)));
    let mut aged = Vec::from_iter(aged);
    aged.sort_by_key(|(_, _, age)| Reverse(*age));
    let rows = aged.into_iter().map(|(id, session, age)| {
        let age = duration_text(Duration::from_secs(age));
        vec![
            id.to_string(),
            cell(&session.user),
            age,
            state(session),
            cell(&session.statement),
        ]
    });
    rows.collect()
}

fn statements(activity: &Activity) -> Vec<Vec<String>> {
    let seconds = activity.interval.as_secs_f64();
    let load = |statement: &Statement| Duration::from_micros(statement.microseconds).as_secs_f64() / seconds;
    let mut statements = Vec::from_iter(
        activity
            .statements
            .iter()
            .filter(|statement| load(statement) >= MIN_LOAD),
    );
    statements.sort_by_key(|statement| Reverse(statement.microseconds));
    let rows = statements.into_iter().map(|statement| {
        let executions = f64::from(u32::try_from(statement.executions).unwrap_or(u32::MAX));
        vec![
            format!("{:.2}", load(statement)),
            format!("{:.1}", executions / seconds),
            format!("{:.1} ms", load(statement) * seconds * 1000.0 / executions),
            (statement.rows_examined / statement.executions).to_string(),
            cell(&statement.schema),
            cell(&statement.text),
        ]
    });
    rows.collect()
}

fn state(session: &ServerSession) -> String {
    match (session.command.as_str(), session.transaction_seconds) {
        ("Sleep", Some(_)) => "idle in a transaction".to_owned(),
        ("Sleep", None) => "idle".to_owned(),
        _ => cell(&session.state),
    }
}

/// One line of limited length. An identifier may contain line breaks.
fn cell(text: &str) -> String {
    let text = bloodraven_types::text::escape_controls(if text.is_empty() { PLACEHOLDER } else { text });
    match text.char_indices().nth(MAX_STATEMENT_CHARS) {
        Some((end, _)) => format!("{}…", text.split_at(end).0),
        None => text.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most expensive digests are shown as rates, a cheap one is not, and omitted rows are counted.
    #[test]
    fn statements_are_ranked_by_their_time() {
        let statement = |text: &str, microseconds| Statement {
            schema: "shop".to_owned(),
            text: text.to_owned(),
            executions: 10,
            microseconds,
            rows_examined: 5_000,
        };
        let activity = Activity {
            interval: Duration::from_secs(2),
            statements: vec![
                statement("cheap", 100),
                statement("second", 1_000_000),
                statement("fi\nrst", 3_000_000),
            ],
            ..Activity::default()
        };
        let text = render(&activity, 1);
        assert!(text.contains("most time (1 of 2):"), "{text}");
        let last = Vec::from_iter(text.lines().last().unwrap().split_whitespace());
        assert_eq!(last[..6], ["1.50", "5.0", "300.0", "ms", "500", "shop"], "{text}");
    }
}
