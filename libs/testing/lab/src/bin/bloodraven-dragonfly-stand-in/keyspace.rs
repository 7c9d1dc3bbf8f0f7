//! The commands that read and write keys.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::node::State;
use crate::resp::{NOT_INTEGER, Reply, SYNTAX_ERROR, parse, upper};
use crate::store::{Change, Entry, now};

const DEFAULT_SCAN_COUNT: usize = 10;

/// Executes a command whose name and number of arguments have been checked.
pub(crate) fn execute(state: &mut State, db: usize, name: &str, arguments: &[Vec<u8>]) -> Reply {
    let get = |key: &Vec<u8>| state.store.get(db, key);
    let value = |key: &Vec<u8>| get(key).map_or(Reply::Nil, |entry| Reply::Bulk(entry.value.clone()));
    match (name, arguments) {
        ("GET", [key]) => value(key),
        ("MGET", keys) => Reply::Array(keys.iter().map(value).collect()),
        ("EXISTS", keys) => Reply::count(keys.iter().filter_map(get).count()),
        ("PTTL", [key]) => Reply::Integer(get(key).map_or(-2, |entry| entry.expires_at.map_or(-1, |at| at - now()))),
        ("DBSIZE", []) => Reply::count(state.store.entries(db).count()),
        ("SCAN", [cursor, options @ ..]) => scan(state, db, cursor, options),
        ("SET", [key, value, options @ ..]) => set(state, db, key, value, options),
        ("INCR", [key]) => increment(state, db, key),
        ("DEL", keys) => delete(state, db, keys),
        ("FLUSHALL", options) if options.iter().all(|mode| matches!(&*upper(mode), "SYNC" | "ASYNC")) => {
            state.write(Change::Flush);
            Reply::ok()
        }
        _ => Reply::error(SYNTAX_ERROR),
    }
}

fn set(state: &mut State, db: usize, key: &[u8], value: &[u8], options: &[Vec<u8>]) -> Reply {
    let expires_at = match options {
        [] => None,
        [unit, amount] => {
            let milliseconds = match &*upper(unit) {
                "EX" => 1000,
                "PX" => 1,
                _ => return Reply::error(SYNTAX_ERROR),
            };
            match parse::<i64>(amount) {
                None => return Reply::error(NOT_INTEGER),
                Some(..=0) => return Reply::error("ERR invalid expire time in 'set' command"),
                Some(amount) => Some(now().saturating_add(amount.saturating_mul(milliseconds))),
            }
        }
        _ => return Reply::error(SYNTAX_ERROR),
    };
    let (key, value) = (key.to_vec(), value.to_vec());
    let entry = Entry { value, expires_at };
    state.write(Change::Set { db, key, entry });
    Reply::ok()
}

fn increment(state: &mut State, db: usize, key: &[u8]) -> Reply {
    let old = state.store.get(db, key);
    let Some(number) = old.map_or(Some(0), |entry| parse::<i64>(&entry.value)) else {
        return Reply::error(NOT_INTEGER);
    };
    let Some(number) = number.checked_add(1) else {
        return Reply::error("ERR increment or decrement would overflow");
    };
    let entry = Entry {
        value: number.to_string().into_bytes(),
        expires_at: old.and_then(|entry| entry.expires_at),
    };
    let key = key.to_vec();
    state.write(Change::Set { db, key, entry });
    Reply::Integer(number)
}

fn delete(state: &mut State, db: usize, keys: &[Vec<u8>]) -> Reply {
    let mut keys = keys.to_vec();
    keys.sort();
    keys.dedup();
    keys.retain(|key| state.store.get(db, key).is_some());
    let deleted = keys.len();
    state.write(Change::Delete { db, keys });
    Reply::count(deleted)
}

/// The cursor is a position in hash order, so keys come unsorted and a scan survives concurrent writes.
fn scan(state: &State, db: usize, cursor: &[u8], options: &[Vec<u8>]) -> Reply {
    let Some(cursor) = parse::<u64>(cursor) else {
        return Reply::error("ERR invalid cursor");
    };
    let count = match options {
        [] => DEFAULT_SCAN_COUNT,
        [option, count] if upper(option) == "COUNT" => match parse::<usize>(count) {
            Some(count) => count.max(1),
            None => return Reply::error(NOT_INTEGER),
        },
        _ => return Reply::error(SYNTAX_ERROR),
    };
    let now = now();
    let live = state.store.entries(db).filter(|(_, entry)| !entry.is_expired(now));
    let positioned = live.map(|(key, _)| (position(key), key));
    let mut remaining: Vec<_> = positioned.filter(|(position, _)| *position >= cursor).collect();
    remaining.sort_unstable();
    let next = remaining.get(count).map_or(0, |(position, _)| *position);
    let page = remaining.into_iter().take(count);
    let keys = page.map(|(_, key)| Reply::Bulk(key.clone())).collect();
    Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(keys)])
}

fn position(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}
