//! Watches the log of a test for ERROR events, so that levels keep their meaning.

use std::fmt::{self, Write};
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

/// A layer that remembers the ERROR events it sees, each as `message field=value …`. Clones share what they remember.
#[derive(Clone, Default)]
struct Errors(Arc<Mutex<Vec<String>>>);

/// Fails the test when it is dropped and an ERROR was logged that is not allowed.
#[must_use = "the check is made when the guard is dropped"]
pub(crate) struct NoErrors {
    layer: Errors,
    allowed: Mutex<Vec<String>>,
    _default: DefaultGuard,
}

/// Watches the events of this thread, which are all events of a test that has no runtime or a current-thread one
/// (`#[tokio::test]`).
pub(crate) fn expect_no_errors() -> NoErrors {
    let layer = Errors::default();
    NoErrors {
        _default: tracing::subscriber::set_default(tracing_subscriber::registry().with(layer.clone())),
        layer,
        allowed: Mutex::default(),
    }
}

impl NoErrors {
    /// Allows errors that contain `text`.
    pub(crate) fn allow(&self, text: impl Into<String>) {
        self.allowed.lock().unwrap().push(text.into());
    }

    /// The errors logged since the guard was made, allowed or not.
    pub(crate) fn errors(&self) -> Vec<String> {
        self.layer.0.lock().unwrap().clone()
    }
}

impl Drop for NoErrors {
    fn drop(&mut self) {
        let (mut errors, allowed) = (self.errors(), self.allowed.lock().unwrap());
        errors.retain(|error| !allowed.iter().any(|allowed| error.contains(allowed)));
        // A second panic while the first unwinds would abort the test run and hide the first.
        if !std::thread::panicking() {
            assert!(errors.is_empty(), "errors were logged:\n  {}", errors.join("\n  "));
        }
    }
}

impl<S: Subscriber> Layer<S> for Errors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() == Level::ERROR {
            let mut text = Text::default();
            event.record(&mut text);
            self.0.lock().unwrap().push(format!("{}{}", text.message, text.fields));
        }
    }
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a String cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ERROR fails the test that holds the guard, a WARN and an allowed ERROR do not.
    #[test]
    fn an_error_event_fails_the_test() {
        let quiet = expect_no_errors();
        quiet.allow("expected here");
        tracing::warn!("only a warning");
        tracing::error!(site = "west", "this is expected here");
        assert_eq!(quiet.errors(), ["this is expected here site=\"west\""]);
        drop(quiet);

        let failure = std::panic::catch_unwind(|| {
            let _guard = expect_no_errors();
            tracing::error!(code = 7, "broken");
        })
        .unwrap_err();
        assert_eq!(
            failure.downcast_ref::<String>().unwrap(),
            "errors were logged:\n  broken code=7"
        );
    }
}
