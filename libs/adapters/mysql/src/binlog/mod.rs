//! Reads binary logs: saves the tail of a former primary, streams transactions for the archive, and prints row changes.

mod print;
mod search;
mod stream;
mod summary;
mod tail;
mod transactions;
mod values;

use std::future::ready;
use std::io;

use bloodraven_ports::contain_panic;
use futures::FutureExt as _;

pub use print::{PrintError, Printer};
pub use search::{Match, Subject, search};
pub use stream::{Received, TransactionEvent, TransactionStream};
pub use summary::{Summary, is_about_accounts};
pub use tail::{Cut, LogFiles, Tail, TailError};
pub use transactions::{TransactionHeader, copy_transactions};

/// The client library panics on some malformed events.
fn contain_library_panic<T>(parse: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let parsed = contain_panic(ready(()).map(|()| parse())).now_or_never();
    let parsed = parsed.and_then(Result::ok);
    parsed.unwrap_or_else(|| Err(io::Error::other("an event is malformed")))
}
