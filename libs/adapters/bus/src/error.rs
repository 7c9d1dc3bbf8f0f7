//! Bus errors.

/// The result of a call to the bus.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed bus operation. None of these errors stops a run: lost messages are derived from the record again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection options are invalid.
    #[error("cannot connect to {urls}")]
    Connect {
        /// The servers, as they were given.
        urls: String,
        /// The client's error.
        #[source]
        source: async_nats::ConnectError,
    },
    /// The stream could not be created or read.
    #[error("stream {stream}: could not {action}")]
    Stream {
        /// The stream.
        stream: &'static str,
        /// The operation that failed.
        action: &'static str,
        /// The client's error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The durable consumer could not be created or read.
    #[error("consumer {durable}: could not {action}")]
    Consumer {
        /// The consumer.
        durable: String,
        /// The operation that failed.
        action: &'static str,
        /// The client's error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A subject could not be subscribed to.
    #[error("could not subscribe to {subject}")]
    Subscribe {
        /// The subject.
        subject: String,
        /// The client's error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}
