//! Reads a value that a later release has added as the one that this release uses for causes without their own. The object then
//! stays readable during an upgrade, and the value still keeps a run from starting or a site from being promoted.

use serde::{Deserialize as _, Deserializer};

use super::{Check, Unpromotable};

pub(crate) fn check<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Check, D::Error> {
    let name = String::deserialize(deserializer)?;
    let known = Check::ALL.iter().find(|check| check.as_str() == name);
    Ok(known.copied().unwrap_or(Check::Claim))
}

pub(crate) fn unpromotable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Unpromotable>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.map(|name| {
        let known = Unpromotable::ALL.iter().find(|reason| reason.as_str() == name);
        known.copied().unwrap_or(Unpromotable::Role)
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::emergency::CandidateStatus;
    use crate::preflight::Finding;

    /// Every known value is read as itself, and an unknown one as an obstacle.
    #[test]
    fn values_of_a_later_release_are_read() {
        let check = |check| {
            let finding = json!({ "check": check, "severity": "Blocks", "detail": "" });
            serde_json::from_value::<Finding>(finding).unwrap().check
        };
        for known in Check::ALL {
            assert_eq!(check(json!(known)), *known);
        }
        assert_eq!(check(json!("OfALaterRelease")), Check::Claim);
        let reason = |reason| {
            let candidate = serde_json::from_value::<CandidateStatus>(json!({ "name": "iad", "reason": reason }));
            candidate.unwrap().reason
        };
        for known in Unpromotable::ALL {
            assert_eq!(reason(json!(known)), Some(*known));
        }
        assert_eq!(reason(json!("OfALaterRelease")), Some(Unpromotable::Role));
        assert_eq!(reason(json!(null)), None);
    }
}
