//! Adapts a bus delivery to the controllers' acknowledgement traits.

use std::time::Duration;

use bloodraven_bus::Delivery;
use bloodraven_controllers::common::commands::Receipt;
use bloodraven_controllers::status_writer::group::LaterReceipt;

/// The acknowledgement of a bus message.
pub struct Acknowledgement(pub Delivery);

impl Receipt for Acknowledgement {
    fn done(self) {
        self.0.done();
    }
}

impl LaterReceipt for Acknowledgement {
    fn later(self, delay: Duration) {
        self.0.later(delay);
    }
}
