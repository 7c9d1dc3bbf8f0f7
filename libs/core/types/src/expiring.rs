//! Annotations that name a site until a time. They expire, because their writer may be killed before it removes them.

use crate::{Group, SiteName, Timestamp};

/// The value of such an annotation.
pub fn request(site: &SiteName, until: Timestamp) -> String {
    format!("{site}:until={}", until.whole_seconds())
}

/// Whether the annotation `key` names the site at this time.
pub fn is_requested(group: &Group, key: &str, site: &SiteName, time: Timestamp) -> bool {
    let until = group
        .annotation(key)
        .and_then(|request| request.strip_prefix(site.as_str())?.strip_prefix(":until="));
    until
        .and_then(|until| until.parse().ok())
        .is_some_and(|until: Timestamp| time < until)
}
