//! The request queue of a sidecar.

use std::collections::VecDeque;
use std::task::Waker;

use bloodraven_controllers::sidecar::IncomingRequest;

/// The pending requests of one sidecar. The queue exists only while the sidecar's process runs.
#[derive(Default)]
pub(crate) struct SidecarQueue {
    pub(crate) requests: VecDeque<IncomingRequest>,
    pub(crate) waker: Option<Waker>,
}
