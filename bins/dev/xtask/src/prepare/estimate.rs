//! Estimates how long the downloads and the first build will take on this machine.

use std::path::Path;
use std::time::{Duration, Instant};

use bloodraven_server_binaries::Part;

use super::{Build, Prerequisites};

/// The download time, which does not depend on the CPU.
const FETCH_SECONDS: f64 = 20.0;
/// The duration of [`probe`] on the reference machine, where the times in this file and in [`Build`] were measured.
const REFERENCE_PROBE_DURATION: Duration = Duration::from_millis(25);

/// Describes the pending work and its estimated duration, or returns `None` if there is none.
pub(super) fn plan(needed: &Prerequisites<'_>, programs: &Path) -> Option<String> {
    let missing = needed.parts.iter().copied().filter(|part| !part.is_installed());
    let missing: Vec<Part> = missing.collect();
    let first_build = needed.build != Build::Nothing && !programs.join(needed.build.program()).is_file();
    let mut work = Vec::new();
    let fetched: Vec<String> = missing.iter().map(ToString::to_string).collect();
    if !fetched.is_empty() {
        work.push(format!("fetching {}", fetched.join(", ")));
    }
    if first_build {
        work.push(format!("building {}", needed.build.program()));
    }
    if work.is_empty() {
        return None;
    }
    let seconds = if first_build { needed.build.seconds() } else { 0.0 };
    let fetching = if missing.is_empty() { 0.0 } else { FETCH_SECONDS };
    let time = format_estimate(fetching + seconds * slowdown_factor());
    Some(format!(
        "First-time setup for {}: {}. This takes about {time}.",
        needed.what,
        work.join(", ")
    ))
}

/// Formats a duration approximately, in words.
fn format_estimate(seconds: f64) -> String {
    if seconds < 50.0 {
        return "half a minute".to_owned();
    }
    let minutes = (seconds / 60.0).ceil();
    if minutes < 2.0 {
        "a minute".to_owned()
    } else {
        format!("{minutes} minutes")
    }
}

/// Returns the wall-clock seconds on this machine per CPU second on the reference machine.
fn slowdown_factor() -> f64 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let cores = u32::try_from(cores).map_or(1.0, f64::from);
    // Assume that the five-minute load average persists and competes for the CPUs.
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: f64 = load.split(' ').nth(1).and_then(|load| load.parse().ok()).unwrap_or(0.0);
    let fastest = (0..3).map(|_| probe()).min().unwrap_or(REFERENCE_PROBE_DURATION);
    fastest.as_secs_f64() / REFERENCE_PROBE_DURATION.as_secs_f64() * (cores + load) / cores / cores
}

/// Times a fixed calculation.
fn probe() -> Duration {
    let begun = Instant::now();
    let mut number = 1_u64;
    for _ in 0..2_000_000 {
        number = std::hint::black_box(number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    }
    begun.elapsed()
}

#[cfg(test)]
mod tests {
    use super::format_estimate;

    /// Estimates are rounded up.
    #[test]
    fn estimates_are_formatted() {
        assert_eq!(format_estimate(20.0), "half a minute");
        assert_eq!(format_estimate(55.0), "a minute");
        assert_eq!(format_estimate(400.0), "7 minutes");
    }
}
