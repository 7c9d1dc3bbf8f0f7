//! Classifies the errors of a replica's receiver by the repair that they need.

use bloodraven_types::observation::Channel;

/// Why a receiver is not connected to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverFault {
    /// The source has reached `max_connections`.
    SourceFull,
    /// New credentials or TLS settings may help.
    Settings,
    /// The receiver was stopped, or the network or the source has a problem. A restart is all that can help.
    Other,
}

impl ReceiverFault {
    /// Classifies the channel's last receiver error.
    pub fn of(channel: &Channel) -> Self {
        let error = channel.io_error.as_deref().unwrap_or_default();
        match error.split(':').next().unwrap_or_default() {
            "1040" => Self::SourceFull,
            // Access denied, an expired password, TLS and authentication plugin errors, and a channel without a user.
            "1045" | "1130" | "1227" | "1820" | "1862" | "2026" | "2059" | "2061" | "3159" | "13117" | "13120" => {
                Self::Settings
            }
            _ => Self::Other,
        }
    }
}
