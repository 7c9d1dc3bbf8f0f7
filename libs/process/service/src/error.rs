//! Top-level error handling: a boxed error type and formatting of its chain of causes.

use std::error::Error;

/// Any error that a task may return. `?` converts `anyhow::Error` and every `thiserror` type into it.
pub type BoxError = Box<dyn Error + Send + Sync + 'static>;

/// Formats the error and its causes on one line: `outer: inner: innermost`. Skips causes whose text is already
/// included.
pub fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}
