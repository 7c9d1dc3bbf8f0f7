//! Tests for checking measurements against bounds.

use std::assert_matches;
use std::time::Duration;

use anyhow::anyhow;

use super::{Outcome, Result, Verdict};
use crate::environment::ErrantCounts;
use crate::measurements::Measurements;
use crate::scenario::{Bounds, Scenario};

const BOUNDS: Bounds = Bounds {
    overlap: Duration::ZERO,
    gone: 0,
    stolen: 0,
    without_writer: Duration::from_secs(20),
    without_writer_at_least: Duration::ZERO,
    whole_again: Duration::from_secs(180),
    runs_end: None,
    primary_stays: false,
};
const KILL: &str = "
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: pod
  annotations:
    chaos.bloodraven.shipstream.io/breaks: a pod
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: \"0\"
    chaos.bloodraven.shipstream.io/stolen: \"0\"
    chaos.bloodraven.shipstream.io/without-a-writer: 20s
spec: { action: pod-kill, gracePeriod: 5, mode: one, selector: { labelSelectors: { a: b } } }
";

fn healthy() -> Measurements {
    Measurements {
        acknowledged: 500,
        outages_s: vec![0.2, 0.3, 9.5],
        ended: true,
        agrees: true,
        ..Measurements::default()
    }
}

/// If a primary should have been fenced for a while but kept accepting writes, the bound is violated. report: B45
#[test]
fn a_missing_fence_is_reported() {
    let bounds = Bounds {
        without_writer_at_least: Duration::from_secs(10),
        ..BOUNDS
    };
    let verdict = Verdict::new(&bounds, None, &healthy());
    assert!(verdict.violated_bounds[0].contains("9.500 s"), "{verdict:?}");
}

/// Each bound is checked, and a lost primary may lose no more writes than it has errant transactions.
/// spec: SB-06; report: B70
#[test]
fn violated_bounds_are_reported() {
    let errant_counts = |count| ErrantCounts::from([("iad".to_owned(), count)]);
    let broken = |excused: Option<ErrantCounts>, seen: &Measurements| {
        let verdict = Verdict::new(&BOUNDS, excused.as_ref(), seen);
        [verdict.violated_invariants, verdict.violated_bounds]
            .concat()
            .join("; ")
    };
    assert_eq!(broken(None, &healthy()), "");
    let lost = Measurements {
        gone: 3,
        stolen: 2,
        lost: errant_counts(5),
        ..healthy()
    };
    assert_eq!(broken(Some(errant_counts(5)), &lost), "");
    assert!(broken(Some(errant_counts(4)), &lost).contains("5 writes that iad acknowledged are lost"));
    assert!(broken(None, &lost).contains("3 acknowledged writes are gone"));
    let lost_transaction = Measurements {
        lost_transactions: 1,
        ..healthy()
    };
    assert!(broken(None, &lost_transaction).contains("1 acknowledged writes are gone"));
    let cases = [
        (
            Measurements {
                order_violations: vec!["two histories were merged".to_owned()],
                ..healthy()
            },
            "merged",
        ),
        (
            Measurements {
                overlap_s: 0.1,
                ..healthy()
            },
            "two sites accepted writes at the same time for 0.100 s",
        ),
        (
            Measurements {
                outages_s: vec![20.5],
                ..healthy()
            },
            "no client could write for 20.500 s",
        ),
        (
            Measurements {
                ended: false,
                ..healthy()
            },
            "can no longer write",
        ),
        (
            Measurements {
                agrees: false,
                ..healthy()
            },
            "different rows",
        ),
        (
            Measurements {
                acknowledged: 0,
                ..healthy()
            },
            "no write was acknowledged",
        ),
    ];
    for (seen, named) in cases {
        assert!(broken(Some(ErrantCounts::new()), &seen).contains(named), "{named}");
    }
}

/// A fault with the wrong effect excuses an exceeded time limit, but not data loss or a group that does not recover.
/// report: B76
#[test]
fn a_wrong_fault_excuses_no_loss() {
    let scenarios = Scenario::read("kill", KILL).unwrap();
    let verified = |seen: &Measurements| {
        let verdict = Verdict::new(&BOUNDS, None, seen);
        Outcome::from_measurements(&scenarios[0], verdict, Some(anyhow!("the pod runs"))).result
    };
    let slow = Measurements {
        outages_s: vec![30.0],
        ..healthy()
    };
    let Result::Inconclusive(message) = verified(&slow) else {
        panic!("an exceeded time limit was wrongly treated as a failure");
    };
    assert!(
        message.contains("the pod runs") && message.contains("no client could write"),
        "{message}"
    );
    let lost = Measurements { gone: 1, ..slow };
    assert_matches!(verified(&lost), Result::Failed(why) if why.len() == 3);
    let apart = Measurements {
        agrees: false,
        ..healthy()
    };
    assert_matches!(verified(&apart), Result::Failed(_));
}

/// Of three outages, the second is the median and the last is the 99th percentile. With no outages both are zero.
#[test]
fn outages_are_ranked() {
    let verdict = Verdict::new(&BOUNDS, None, &healthy());
    assert_eq!((verdict.outage_p50_s, verdict.outage_p99_s), (0.3, 9.5));
    let none = Verdict::new(&BOUNDS, None, &Measurements::default());
    assert_eq!((none.outage_p50_s, none.without_writer_s), (0.0, 0.0));
}
