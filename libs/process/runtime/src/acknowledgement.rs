//! Adapts a bus delivery to the controllers' acknowledgement traits.

use std::time::Duration;

use bloodraven_bus::Delivery;
use bloodraven_controllers::common::commands::Receipt;
use bloodraven_controllers::status_writer::group::RetryableReceipt;

/// The acknowledgement of a bus message.
pub struct Acknowledgement(pub Delivery);

impl Receipt for Acknowledgement {
    fn ack(self) {
        self.0.ack();
    }
}

impl RetryableReceipt for Acknowledgement {
    fn redeliver_after(self, delay: Duration) {
        self.0.defer(delay);
    }
}
