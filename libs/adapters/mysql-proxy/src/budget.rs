//! Bounds the memory of large commands. They cannot be streamed, because their text decides whether they may be sent.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::Error;
use crate::wire::Wire;

/// The room for smaller commands next to one of the largest size.
const HEADROOM_BYTES: usize = 16 << 20;

/// Pinned sessions have their own share. Held commands keep their memory until the pinned sessions have finished.
pub(crate) struct Budget {
    pinned: Arc<Semaphore>,
    movable: Arc<Semaphore>,
}

/// The memory for one command. A small one needs none.
pub(crate) struct Reservation(Option<OwnedSemaphorePermit>);

/// A client's command.
pub(crate) struct Packet {
    pub(crate) bytes: Vec<u8>,
    _reservation: Reservation,
}

impl Budget {
    pub(crate) fn new(max_packet_bytes: usize) -> Self {
        let share = || Arc::new(Semaphore::new(max_packet_bytes + HEADROOM_BYTES));
        Self {
            pinned: share(),
            movable: share(),
        }
    }

    /// Waits until a command has begun to arrive and there is memory for all of it. Cancel-safe.
    pub(crate) async fn wait_for_command(&self, client: &mut Wire, is_pinned: bool) -> Result<Reservation, Error> {
        client.wait_for_frame().await?;
        let Some((_, length)) = client.large_frame() else {
            return Ok(Reservation(None));
        };
        let bytes = u32::try_from(client.packet_bound(length)).unwrap_or(u32::MAX);
        let share = Arc::clone(if is_pinned { &self.pinned } else { &self.movable });
        Ok(Reservation(share.acquire_many_owned(bytes).await.ok()))
    }
}

impl Reservation {
    /// Reads the command, and returns the memory that it did not need.
    pub(crate) async fn read(self, client: &mut Wire) -> Result<Packet, Error> {
        let bytes = client.read_packet().await?;
        Ok(Packet {
            _reservation: Self(self.0.and_then(|mut permit| permit.split(bytes.len()))),
            bytes,
        })
    }
}
