//! Parses the components' logs.

use std::fmt;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use serde_json::{Map, Value};

use crate::program::Component;

/// One line of a component's log.
#[derive(Clone, Debug, PartialEq)]
pub struct LogLine {
    /// The component.
    pub program: Component,
    /// The time as it was logged, RFC 3339.
    pub time: String,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`. An unstructured line, such as a panic message, counts as `ERROR`.
    pub level: String,
    /// The message.
    pub message: String,
    /// The remaining fields.
    pub fields: Map<String, Value>,
}

impl LogLine {
    /// Whether the line is an error.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.level == "ERROR"
    }

    fn parse(program: Component, text: &str) -> Self {
        let Ok(Value::Object(mut fields)) = serde_json::from_str(text) else {
            let (time, message) = (String::new(), text.to_owned());
            return Self {
                program,
                time,
                level: "ERROR".to_owned(),
                message,
                fields: Map::new(),
            };
        };
        let mut take = |key: &str| match fields.remove(key) {
            Some(Value::String(text)) => text,
            Some(other) => other.to_string(),
            None => String::new(),
        };
        Self {
            program,
            time: take("time"),
            level: take("level"),
            message: take("msg"),
            fields,
        }
    }
}

impl fmt::Display for LogLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            program,
            time,
            level,
            message,
            fields,
        } = self;
        write!(formatter, "{time} {level} {program}: {message}")?;
        fields
            .iter()
            .try_for_each(|(key, value)| write!(formatter, " {key}={value}"))
    }
}

/// Reads the complete lines of a log from byte offset `from`. Returns no lines if the log cannot be read.
pub(crate) fn read(program: Component, path: &Path, from: u64) -> Vec<LogLine> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(from))?;
        file.read_to_end(&mut bytes)
    });
    if read.is_err() {
        return Vec::new();
    }
    let text = String::from_utf8_lossy(&bytes);
    // A line without a trailing newline is still being written.
    let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
    whole
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(|line| LogLine::parse(program, line))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A structured line is parsed into its fields. Any other line counts as an error.
    #[test]
    fn lines_are_read() {
        let text = r#"{"time":"2026-04-20T14:32:00.123Z","level":"INFO","msg":"starting","logger":"x","pid":7}"#;
        let line = LogLine::parse(Component::Fencer, text);
        assert_eq!((line.level.as_str(), line.message.as_str()), ("INFO", "starting"));
        assert_eq!(line.fields.get("pid"), Some(&Value::from(7)));
        let panic = LogLine::parse(Component::Fencer, "thread 'main' panicked at src/main.rs:1:1:");
        assert!(panic.is_error());
    }
}
