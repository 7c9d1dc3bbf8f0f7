//! Leader election as seen by one process, one API response at a time. The controllers' tests cover competing pods.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::assert_matches;
use std::time::Duration;

use bloodraven_lease::leadership::{Candidate, LeaderState, LeaseResponse, Request};
use bloodraven_types::{LeaderContent, LeaderLease, LeaseDuration, ObjectUid, ReplicaIdentity, ResourceVersion};

struct Store {
    lease: Option<LeaderLease>,
    version: u64,
}

impl Store {
    fn serve(&mut self, request: &Request) -> LeaseResponse {
        match request {
            Request::Read => LeaseResponse::Read(self.lease.clone()),
            Request::Write { over, .. }
                if over.as_ref().map(|o| &o.version) != self.lease.as_ref().map(|l| &l.version) =>
            {
                LeaseResponse::Conflict
            }
            Request::Write { content, .. } => {
                self.version += 1;
                let lease = LeaderLease {
                    uid: ObjectUid::new("u"),
                    version: ResourceVersion::new(self.version.to_string()),
                    content: content.clone(),
                };
                self.lease = Some(lease.clone());
                LeaseResponse::Written(lease)
            }
        }
    }
}

fn identity(name: usize, process: u64) -> ReplicaIdentity {
    ReplicaIdentity::read(&format!("r{name}/{process}"), Some("boot"))
}

/// A leader that cannot renew its Lease in time stops leading, and resumes with the next accepted write if no other pod
/// took the Lease. report: B44
#[test]
fn an_untaken_lease_is_resumed() {
    let duration = LeaseDuration::seconds(5);
    let mut store = Store {
        lease: None,
        version: 0,
    };
    let mut one = Candidate::new(identity(1, 0), duration);
    let at = Duration::from_millis;
    let mut ask = |one: &mut Candidate, now, answered: bool| {
        let request = one.next_request(now).expect("something is to be asked");
        let received = if answered {
            store.serve(&request)
        } else {
            LeaseResponse::Failed
        };
        one.handle_response(now, now, received);
    };
    ask(&mut one, at(0), true);
    ask(&mut one, at(0), true);
    assert_eq!(one.state(at(4_499)), LeaderState::Leading { until: at(4_500) });
    ask(&mut one, at(1_000), false);
    assert_eq!(one.state(at(4_500)), LeaderState::Ending);
    assert_eq!(
        one.next_request(at(4_600)),
        None,
        "nothing is asked while it ends what it has begun"
    );
    one.mark_work_finished(at(4_600));
    ask(&mut one, at(4_600), true);
    ask(&mut one, at(4_600), true);
    assert_eq!(one.state(at(4_600)), LeaderState::Leading { until: at(9_100) });
}

/// A restarted pod takes over its dead predecessor's Lease immediately, while another pod waits for the Lease to
/// expire.
#[test]
fn a_restarted_replica_does_not_wait_for_itself() {
    let duration = LeaseDuration::seconds(5);
    let content = LeaderContent {
        holder: Some(identity(1, 0)),
        duration,
        transitions: 3,
    };
    let lease = LeaderLease {
        uid: ObjectUid::new("u"),
        version: ResourceVersion::new("7"),
        content,
    };
    let check = |name, process| {
        let mut candidate = Candidate::new(identity(name, process), duration);
        assert_eq!(candidate.next_request(Duration::ZERO), Some(Request::Read));
        candidate.handle_response(Duration::ZERO, Duration::ZERO, LeaseResponse::Read(Some(lease.clone())));
        candidate
    };
    assert_eq!(
        check(1, 1).other_leader(Duration::ZERO),
        None,
        "a dead process is no leader"
    );
    let taken = check(1, 1).next_request(Duration::ZERO);
    assert_matches!(taken, Some(Request::Write { content, .. }) if content.transitions == 4);
    let mut other = check(2, 0);
    assert_eq!(other.other_leader(Duration::ZERO), Some(&identity(1, 0)));
    assert_eq!(other.next_request(Duration::ZERO), None);
    assert_eq!(other.next_request(Duration::from_millis(4_999)), Some(Request::Read));
    other.handle_response(
        Duration::ZERO,
        Duration::from_millis(4_999),
        LeaseResponse::Read(Some(lease.clone())),
    );
    assert_matches!(other.next_request(Duration::from_secs(5)), Some(Request::Write { .. }));
}
