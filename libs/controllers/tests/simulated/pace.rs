//! The limit on the background work of a process's groups.

use std::pin::pin;
use std::time::Duration;

use bloodraven_controllers::common::pace::Pace;
use bloodraven_sim::WorldBuilder;
use futures::future::join_all;

/// Eight groups work at a time, in the order of their arrival, and work that hangs delays the next by only a second.
#[test]
fn background_work_takes_turns() {
    for (work, turn) in [(100, 100), (60_000, 1_000)] {
        let world = &WorldBuilder::new(1).build();
        let began = world.time.now();
        let paces = std::iter::successors(Some(Pace::default()), |pace| Some(pace.successor()));
        let groups = paces.take(20).map(|pace| async move {
            let slot = pace.background_slot().await;
            let waited = world.time.now() - began;
            slot.run(&world.clock(), pin!(world.time.sleep(Duration::from_millis(work))))
                .await;
            waited
        });
        let expected: Vec<_> = (0..20).map(|place| Duration::from_millis(place / 8 * turn)).collect();
        assert_eq!(world.run(join_all(groups)).unwrap(), expected);
    }
}
