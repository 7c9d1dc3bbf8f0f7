//! The publisher: points the DNS record and the pods' labels at the primary.

mod follow;
pub mod publish;

use bloodraven_ports::{Clock, GroupStore, Publication};
use bloodraven_types::fact::Published;
use bloodraven_types::{Command, Fact, GroupKey};

pub use follow::Kind;

use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused};

/// The publisher's dependencies.
#[derive(Clone)]
pub struct Publisher<S, P, C> {
    /// Reads the group.
    pub store: S,
    /// Labels, DNS and taints.
    pub publication: P,
    /// The clock.
    pub clock: C,
}

impl<S: GroupStore, P: Publication, C: Clock> CommandHandler for Publisher<S, P, C> {
    const COMMANDS: &'static [&'static str] = &["publish", "publish-emergency"];

    async fn execute(&self, given: ReceivedCommand<Command>, _: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        let (authority, into_fact): (_, fn(Published) -> Fact) = if let Command::Publish(authority) = command {
            (authority, Fact::Published)
        } else if let Command::PublishEmergency(authority) = command {
            (authority, Fact::EmergencyPublished)
        } else {
            return Err(Refused::Cancelled);
        };
        let given = given.with_command(authority);
        let published = publish::publish(&self.store, &self.publication, &self.clock, &given).await?;
        Ok(into_fact(published))
    }

    /// Labels and DNS need no session: the client's connections are kept warm by the watch.
    async fn warm_connections(&self, _: &GroupKey) {}
}
