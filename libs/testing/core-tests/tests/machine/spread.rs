//! What the loss of one node or zone would take away.

use bloodraven_health::status::spread::{shortfall, updated_status};
use bloodraven_types::pods::Placement;

use crate::kit::{FRA, IAD, PDX, at, groups, site};

/// The worst shared node or zone is named with its sites, an unknown node keeps the verdict, and nothing is written twice.
#[test]
fn the_worst_shared_place_is_named() {
    for (places, expected) in [
        (
            ["n1/a", "n1/a", "n2/b"],
            Some(("SingleNode", "the node n1 would take away iad, pdx;")),
        ),
        (
            ["n1/a", "n2/a", "n2/a"],
            Some(("SingleZone", "the zone a would take away iad, pdx, fra;")),
        ),
        (
            ["n1/a", "n2/b", "n2/b"],
            Some(("SharedNode", "the node n2 would take away pdx, fra;")),
        ),
        (
            ["n1/a", "n2/b", "n3/a"],
            Some(("SharedZone", "the zone a would take away iad, fra;")),
        ),
        (["n1/a", "n2/b", "n3/c"], None),
        (["n1", "n2", "n3"], None),
    ] {
        let placed = [IAD, PDX, FRA].into_iter().zip(places).map(|(name, place)| {
            let mut parts = place.split('/').map(str::to_owned);
            (
                site(name),
                Placement {
                    node: parts.next().unwrap(),
                    zone: parts.next(),
                },
            )
        });
        let (mut group, mut placed) = (groups::orders(), placed.collect());
        group.status = updated_status(&group, &placed, at(0)).unwrap();
        let found = shortfall(&group);
        assert_eq!(
            found.map(|found| found.reason.as_str()),
            expected.map(|(reason, _)| reason),
            "{places:?}"
        );
        assert!(
            found
                .zip(expected)
                .is_none_or(|(found, (_, text))| found.message.contains(text)),
            "{found:?}"
        );
        assert_eq!(updated_status(&group, &placed, at(1)), None);
        placed.remove(&site(IAD));
        assert_eq!(updated_status(&group, &placed, at(2)), None);
    }
}
