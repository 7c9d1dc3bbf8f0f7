//! Id generation. Ids are version 7 UUIDs, so they sort by creation time.

use uuid::Uuid;

/// Generates ids. Cheap to copy. Deterministic code takes ids as arguments instead.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdSource(());

impl IdSource {
    /// A fresh id. Ids of one process are strictly ascending.
    #[expect(clippy::disallowed_methods, reason = "the one source of ids")]
    pub fn next_id(&self) -> Uuid {
        Uuid::now_v7()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ids sort in creation order, even within one millisecond.
    #[test]
    fn ids_ascend() {
        let source = IdSource::default();
        let ids: Vec<Uuid> = (0..1000).map(|_| source.next_id()).collect();
        assert!(ids.is_sorted_by(|a, b| a < b));
        assert_eq!(ids.first().unwrap().get_version_num(), 7);
    }
}
