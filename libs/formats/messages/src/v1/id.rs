//! The message ID: `<runid>/<revision>/<name>/<attempt>`.

use std::fmt;

use bloodraven_types::{Revision, RunId};

/// The identity used to deduplicate messages. Its text is the envelope's `id` and the `Nats-Msg-Id` header.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// The run that the message is about.
    pub run_id: RunId,
    /// The revision of the record that the message was derived from or responds to.
    pub revision: Revision,
    /// The name of the fact, command or record. Names are unique across kinds.
    pub name: &'static str,
    /// Distinguishes messages with the same run, revision and name. See the module `v1`.
    pub attempt: u64,
}

impl MessageId {
    /// The message's W3C Trace Context. The trace ID is the run ID, so all controllers join the same trace without
    /// coordination. The span ID is derived from the message ID.
    pub fn traceparent(&self) -> String {
        // FNV-1a. Any hash works, as long as every controller uses the same one.
        let span = self.to_string().bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        format!("00-{}-{:016x}-01", self.run_id.as_uuid().simple(), span.max(1))
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.run_id, self.revision, self.name, self.attempt)
    }
}
