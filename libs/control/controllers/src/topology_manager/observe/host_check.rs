//! Checks the host of a primary that does not respond; see [`host_silence`](bloodraven_health::detection::host_silence).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_ports::{Clock, HostResponse, Ports, ServerAddress};
use bloodraven_types::{Group, SiteSpec};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::common::step_context::StepContext;

/// How long the host's kernel may take to respond, apart from the network's round trip.
const BASE_TIMEOUT: Duration = Duration::from_millis(150);

/// The check of one group's primary.
#[derive(Default)]
pub(super) enum HostCheck {
    /// None is called for.
    #[default]
    Idle,
    /// It begins at this time.
    Due(Duration, Box<HostTarget>),
    /// It has begun. The mutex only makes the check `Sync`.
    Running(Mutex<BoxFuture<'static, HostResponse>>),
}

/// Where to connect, and how long to wait.
pub(super) struct HostTarget {
    address: ServerAddress,
    /// The server's own port drops connections once a frozen server's queue is full.
    sidecar_port: u16,
    limit: Duration,
}

impl HostTarget {
    pub(super) fn new(group: &Group, site: &SiteSpec, round_trip: Duration) -> Self {
        Self {
            address: ServerAddress::administrative(group, site),
            sidecar_port: site.sidecar_port,
            limit: BASE_TIMEOUT + round_trip * 2,
        }
    }
}

impl HostCheck {
    /// Replaces the schedule. A check that has begun continues for as long as one is called for.
    pub(super) fn schedule(&mut self, next: Option<(Duration, HostTarget)>) {
        match next {
            Some(_) if matches!(self, Self::Running(_)) => {}
            Some((at, target)) => *self = Self::Due(at, Box::new(target)),
            None => *self = Self::Idle,
        }
    }

    /// Completes with the result of the scheduled check, or never if there is none. Cancel safe.
    pub(super) async fn run<P: Ports>(&mut self, ctx: &StepContext<P>) -> HostResponse {
        loop {
            match self {
                Self::Idle => std::future::pending().await,
                Self::Due(at, target) => {
                    ctx.clock.sleep(at.saturating_sub(ctx.clock.monotonic())).await;
                    let (sessions, address) = (ctx.sessions.clone(), target.address.clone());
                    let (port, limit) = (target.sidecar_port, target.limit);
                    let check = async move { sessions.check_host(&address, port, limit).await };
                    *self = Self::Running(Mutex::new(check.boxed()));
                }
                Self::Running(check) => {
                    let response = check.get_mut().unwrap_or_else(PoisonError::into_inner).await;
                    *self = Self::Idle;
                    return response;
                }
            }
        }
    }
}
