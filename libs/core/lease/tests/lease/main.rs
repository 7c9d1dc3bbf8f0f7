//! Tests of the write lease: the holder's rules, the sidecar around the holder, and the margins for clock drift.
//!
//! `libs/testing/sim` tests the lease in whole groups, with paused and crashed processes and links that fail in either
//! direction.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod clocks;
mod leadership;
mod rules;
mod sidecar;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_lease::{HolderSettings, Input};
use bloodraven_types::{
    HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, ObjectUid, ResourceVersion, ServerUuid,
    SiteName, WriteLease,
};
use uuid::Uuid;

/// A server: its site, and the number from which its UUID is made.
#[derive(Clone, Copy)]
struct Server {
    site: &'static str,
    number: u128,
}

/// The server whose sidecar is tested.
const ME: Server = Server { site: "iad", number: 1 };
/// Another candidate.
const OTHER: Server = Server { site: "pdx", number: 2 };

/// The monotonic time `milliseconds` after the start.
const fn at(milliseconds: u64) -> MonotonicTime {
    MonotonicTime::new(Duration::from_millis(milliseconds))
}

fn identity(server: Server) -> HolderIdentity {
    let Server { site, number } = server;
    HolderIdentity::new(SiteName::from(site), ServerUuid::new(Uuid::from_u128(number)))
}

fn settings(seconds: u32) -> HolderSettings {
    HolderSettings {
        site: SiteName::from("iad"),
        is_candidate: true,
        is_standby: false,
        duration: LeaseDuration::seconds(seconds),
        renew_interval: Duration::from_secs(2),
        semi_sync: false,
        failsafe: true,
        peers: BTreeSet::from([SiteName::from("pdx"), SiteName::from("sjc")]),
        may_kill: true,
    }
}

fn lease(version: &str, epoch: u64, holder: Server) -> WriteLease {
    WriteLease {
        uid: ObjectUid::new("u"),
        version: ResourceVersion::new(version),
        state: LeaseState::Held,
        holder: identity(holder),
        duration: LeaseDuration::seconds(10),
        epoch: LeaseEpoch::new(epoch),
        peers: None,
    }
}

/// An accepted renewal in epoch 5 that was sent at `sent`. The renewal lists the peers that may be asked for promises.
fn renewed(sent: u64, version: &str) -> Input {
    Input::Written {
        sent: at(sent),
        lease: WriteLease {
            peers: Some(settings(10).peers),
            ..lease(version, 5, ME)
        },
    }
}

/// The result of a server probe that was sent at `sent`.
fn probed(sent: u64, writable: bool) -> Input {
    Input::Probed {
        sent: at(sent),
        server_uuid: identity(ME).server_uuid,
        writable,
    }
}
