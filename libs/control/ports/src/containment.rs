//! Confines a client library's panic to the connection whose server caused it.
//!
//! Any other panic ends the process. The panic hook tells the two apart with [`is_panic_contained`].

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::Poll;

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// A client library panicked. Contains the panic's message.
#[derive(Debug, thiserror::Error)]
#[error("the server sent a malformed response ({0})")]
pub struct ContainedPanic(String);

/// Whether a panic on this thread would be caught by [`contain_panic`].
pub fn is_panic_contained() -> bool {
    IS_CONTAINED.get()
}

/// Runs a future that changes only one connection's state.
///
/// # Errors
/// If the future panics. The caller must then discard the connection.
pub async fn contain_panic<F: Future + Unpin>(mut future: F) -> Result<F::Output, ContainedPanic> {
    poll_fn(|context| {
        let outer = IS_CONTAINED.replace(true);
        let polled = catch_unwind(AssertUnwindSafe(|| Pin::new(&mut future).poll(context)));
        IS_CONTAINED.set(outer);
        match polled {
            Ok(poll) => poll.map(Ok),
            Err(payload) => {
                let formatted = payload.downcast_ref::<String>().map(String::as_str);
                let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
                Poll::Ready(Err(ContainedPanic(message.unwrap_or("no details").to_owned())))
            }
        }
    })
    .await
}
