//! Exponential backoff for restarting a replica's threads after an error. A restart clears the error, so without
//! backoff a recurring error would never be visible, and the primary would be asked for the same transactions every
//! second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_types::{GroupKey, SiteName};

/// The first delay, which doubles with each restart.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A replica that needs no restart for this long beyond its delay has recovered.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// The restarts made by this process.
#[derive(Clone, Debug, Default)]
pub struct RestartBackoff(Arc<Mutex<BTreeMap<(GroupKey, SiteName), Restart>>>);

#[derive(Clone, Copy, Debug)]
struct Restart {
    at: Duration,
    pause: Duration,
}

impl RestartBackoff {
    /// Whether a replica's threads may be restarted at the monotonic time `now`. If so, records the restart.
    pub fn try_restart(&self, group: &GroupKey, site: &SiteName, now: Duration) -> bool {
        self.try_restart_with_max_backoff(MAX_BACKOFF, group, site, now)
    }

    /// Like `try_restart`, with a delay of at most `longest`.
    pub(crate) fn try_restart_with_max_backoff(
        &self,
        longest: Duration,
        group: &GroupKey,
        site: &SiteName,
        now: Duration,
    ) -> bool {
        let mut restarts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (group.clone(), site.clone());
        let since = |last: &Restart| now.saturating_sub(last.at);
        let pause = match restarts.get(&key) {
            Some(last) if since(last) < last.pause.min(longest) => return false,
            Some(last) if since(last) < last.pause + BACKOFF_RESET_AFTER => {
                (last.pause * 2).min(longest.max(MAX_BACKOFF))
            }
            Some(_) | None => INITIAL_BACKOFF,
        };
        restarts.insert(key, Restart { at: now, pause });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten minutes of errors cause about a dozen restarts, not six hundred. The backoff resets after a healthy period,
    /// and is separate for each site.
    #[test]
    fn starts_become_rare() {
        let restarts = RestartBackoff::default();
        let (group, pdx) = (GroupKey::new("default", "orders"), SiteName::new("pdx"));
        let begins = |second: u64| restarts.try_restart(&group, &pdx, Duration::from_secs(second));
        let starts = (1_000..1_600).filter(|second| begins(*second)).count();
        assert!((10..20).contains(&starts), "{starts}");
        assert!(restarts.try_restart(&group, &SiteName::new("ord"), Duration::from_secs(1_600)));
        assert!(begins(2_000) && begins(2_001) && !begins(2_002));
    }
}
