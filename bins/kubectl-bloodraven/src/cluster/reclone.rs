//! Builds and validates the request for a reclone.

use anyhow::bail;
use bloodraven_reconcile::repair::reclone::{RequestDecision, evaluate_request};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::reclone::RecloneRequestError;
use bloodraven_types::{Group, RecloneRequest};

const SERVER_UUID_LENGTH: usize = 36;

/// Whether the request must be written: not if that reclone is in progress. Fails if the status rules it out.
pub(crate) fn is_needed(group: &Group, request: &RecloneRequest) -> anyhow::Result<bool> {
    match evaluate_request(group, request, "") {
        RequestDecision::Begin | RequestDecision::Wait(_) => {}
        RequestDecision::InProgress => return Ok(false),
        RequestDecision::Refuse(why) => bail!(why),
    }
    let waiting = group
        .annotation(RECLONE_SITE)
        .and_then(|value| RecloneRequest::parse(value).ok());
    if let Some(other) = waiting.filter(|other| other.site != request.site) {
        bail!(
            "a request for site {} is waiting; retry when that reclone has started",
            other.site
        );
    }
    Ok(true)
}

/// The part of a site's errant GTID set that confirms a reclone.
pub(crate) fn gtid_prefix(set: &str) -> &str {
    set.get(..SERVER_UUID_LENGTH).unwrap_or(set)
}

/// Builds the request by parsing it with the annotation's grammar, so that an invalid value is never written.
pub(crate) fn build_request(
    group: &str,
    site: &str,
    gtid_prefix: Option<&str>,
) -> Result<RecloneRequest, RecloneRequestError> {
    let consent = gtid_prefix.map_or_else(|| format!("confirm={group}"), |prefix| format!("gtidPrefix={prefix}"));
    RecloneRequest::parse(&format!("{site}:{consent}"))
}
