//! The stack's `bloodraven-proxy` processes.

use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_ledger::Options;

use crate::logs;
use crate::options::StackOptions;
use crate::program::Component;
use crate::stack::Stack;

/// Longer than the proxy's default `hold-timeout`.
const HELD_WRITE_TIMEOUT: Duration = Duration::from_secs(40);

impl StackOptions {
    /// Adds proxies, and enables the Performance Schema that they need.
    #[must_use]
    pub fn with_proxies(mut self, count: usize) -> Self {
        self.programs.extend(std::iter::repeat_n(Component::Proxy, count));
        self.lab.performance_schema = true;
        let group = self.group.clone();
        self.with_setting(Component::Proxy, "proxy.group", &group)
            .with_setting(Component::Proxy, "proxy.listen", "127.0.0.1:0")
            // An idle session uses up the grace period, which must end before the stack gives up on the process.
            .with_setting(Component::Proxy, "shutdown-grace", "10s")
    }
}

impl Stack {
    /// Ledger options for writers behind a proxy, which outwait a hold.
    #[must_use]
    pub fn proxied_ledger_options(&self) -> Options {
        Options {
            endpoints: self.proxy_addresses().iter().map(ToString::to_string).collect(),
            tick: Duration::from_millis(40),
            connect_timeout: HELD_WRITE_TIMEOUT,
            statement_timeout: HELD_WRITE_TIMEOUT,
            ..self.ledger_options()
        }
    }

    /// The address of each running proxy. It changes when the proxy restarts.
    #[must_use]
    pub fn proxy_addresses(&self) -> Vec<SocketAddr> {
        let processes = self.lock();
        let slots = processes.get(&Component::Proxy).into_iter().flatten();
        slots
            .filter(|slot| slot.process.is_some())
            .filter_map(|slot| {
                let lines = logs::read(Component::Proxy, &slot.plan.log, 0);
                let line = lines.iter().rfind(|line| line.message == "accepting MySQL clients")?;
                line.fields.get("address")?.as_str()?.parse().ok()
            })
            .collect()
    }
}
