//! Decides when a sidecar grows its server's volume.
//!
//! The [purge](crate::binary_logs) keeps a quarter of a volume free for as long as unneeded logs can go. So less than a fifth means
//! that data or needed logs fill it, and leaves time to grow before needed logs are purged at a tenth.

const MEBIBYTE: u64 = 1 << 20;

/// A `PersistentVolumeClaim`. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// `spec.resources.requests.storage`.
    pub requested: u64,
    /// `status.capacity.storage`, which follows when the file system has grown.
    pub capacity: u64,
}

/// The file system on a volume. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystem {
    /// Its size.
    pub size: u64,
    /// Its free space.
    pub free: u64,
}

impl FileSystem {
    /// Whether the volume should grow.
    pub const fn is_filling(self) -> bool {
        self.free < self.size / 5
    }
}

/// The size to request for `own`, if that is more than it has. `filling` is its file system, if that has been filling for a while.
///
/// Every site has the same data, so a volume also follows the largest of the `others`. That prepares a new one for its clone.
pub fn next_size(own: Claim, filling: Option<FileSystem>, others: &[Claim], maximum: u64) -> Option<u64> {
    // A file system that is larger than the claim is shared, such as the node's disk, and no request makes room on it.
    let needs_room = filling.is_some_and(|found| found.size <= own.capacity + own.capacity / 10);
    // Providers limit how often a volume may change, so the steps are large. While one is pending, the capacity is the old one.
    let grown = needs_room.then(|| (own.capacity + own.capacity / 2).next_multiple_of(MEBIBYTE));
    let wanted = others.iter().map(|other| other.requested).chain(grown).max()?;
    Some(wanted.min(maximum)).filter(|size| *size > own.requested.max(own.capacity) && own.capacity >= own.requested)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn claim(requested: u64, capacity: u64) -> Claim {
        Claim {
            requested: requested << 30,
            capacity: capacity << 30,
        }
    }

    /// A volume grows by half or to the size of another, once at a time, up to the maximum, and only for its own file system.
    #[test]
    fn a_volume_grows_only_where_that_helps() {
        let full = |size: u64| {
            Some(FileSystem {
                size: size << 30,
                free: 0,
            })
        };
        for (own, filling, other, expected) in [
            (claim(10, 10), None, claim(10, 10), None),
            (claim(10, 10), full(10), claim(10, 10), Some(15)),
            (claim(15, 10), full(10), claim(20, 20), None),
            (claim(10, 12), full(12), claim(10, 10), Some(18)),
            (claim(10, 10), None, claim(22, 15), Some(22)),
            (claim(20, 20), full(20), claim(10, 10), Some(25)),
            (claim(25, 25), full(25), claim(40, 40), None),
            (claim(10, 10), full(200), claim(10, 10), None),
        ] {
            let size = next_size(own, filling, &[other], 25 << 30);
            assert_eq!(size, expected.map(|size| size << 30), "{own:?} {filling:?} {other:?}");
        }
    }
}
