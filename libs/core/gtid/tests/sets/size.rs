//! The time to parse and compare huge sets.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use bloodraven_gtid::GtidSet;
use uuid::Uuid;

const SOURCES: u128 = 50;
const INTERVALS_PER_SOURCE: u64 = 4_000;

/// The bounds hold for an optimised build; code without optimisation gets twenty times as much.
const SLOWDOWN: u32 = if cfg!(debug_assertions) { 20 } else { 1 };

/// A set with a gap after each interval, as text of about 3 MB.
fn set_with_gaps() -> String {
    let mut text = String::new();
    for source in 1..=SOURCES {
        let uuid = Uuid::from_u128(source << 64 | 0x11f0_8000);
        let _infallible = write!(text, "{uuid}");
        for interval in 0..INTERVALS_PER_SOURCE {
            let start = 1_000_000 + interval * 20;
            let _infallible = write!(text, ":{start}-{}", start + 9);
        }
        text.push_str(",\n");
    }
    text
}

/// The shortest of five runs, so that a busy machine does not decide the outcome, and the last result.
fn measure_fastest<T>(run: impl Fn() -> T) -> (Duration, T) {
    let once = || {
        let start = Instant::now();
        let result = run();
        (start.elapsed(), result)
    };
    (0..4).fold(once(), |(best, _), _| {
        let (duration, result) = once();
        (best.min(duration), result)
    })
}

/// A set of 200,000 intervals over 50 UUIDs is parsed or printed within 200 ms, and compared or subtracted within 50
/// ms.
/// report: B07
#[test]
fn a_huge_set_is_fast() {
    let text = set_with_gaps();
    let (parse, set) = measure_fastest(|| text.parse::<GtidSet>().unwrap());
    assert_eq!((set.interval_count(), set.uuids().count()), (200_000, 50));
    assert_eq!(set.count(), 2_000_000);

    let mut more = set.clone();
    let last = set.uuids().last().unwrap();
    more.insert_interval(last, None, 1, 5).unwrap();
    let (contains, contained) = measure_fastest(|| more.contains(&set));
    let (subtract, rest) = measure_fastest(|| more.subtract(&set));
    let (print, printed) = measure_fastest(|| set.to_string());
    assert!(contained && !set.contains(&more));
    assert_eq!(rest.to_string(), format!("{last}:1-5"));
    assert_eq!(printed.parse::<GtidSet>().unwrap(), set);

    println!(
        "{} bytes: parse {parse:?}, contains {contains:?}, subtract {subtract:?}, print {print:?}",
        text.len()
    );
    assert!(parse < Duration::from_millis(200) * SLOWDOWN, "parse took {parse:?}");
    assert!(
        contains < Duration::from_millis(50) * SLOWDOWN,
        "contains took {contains:?}"
    );
    assert!(
        subtract < Duration::from_millis(50) * SLOWDOWN,
        "subtract took {subtract:?}"
    );
    assert!(print < Duration::from_millis(200) * SLOWDOWN, "print took {print:?}");
}
