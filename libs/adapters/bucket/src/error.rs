//! The errors of a bucket.

/// Why the archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// The settings, the key or the bucket cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The store is unreachable, overloaded or failing.
    #[error("cannot access {object}: {detail}; check the bucket's address, and that its server is available")]
    Unavailable {
        /// The object's URL.
        object: String,
        /// The client's message.
        detail: String,
    },
    /// A request was refused.
    #[error("cannot access {object}: {detail}; check the bucket's address, credentials and free space")]
    Access {
        /// The object's URL.
        object: String,
        /// The client's message.
        detail: String,
    },
    /// An object is missing, truncated or altered.
    #[error("{object} {problem}; put an intact copy back, or use a backup and a point that do not need it")]
    Damaged {
        /// The object's URL.
        object: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The key file has no identity that can decrypt the object.
    #[error("{0} is encrypted with another key; add that key to backup.key-file")]
    WrongKey(String),
    /// Another writer has created the object first.
    #[error("another process has written {0} in the meantime")]
    Conflict(String),
    /// The caller's files cannot be read or written.
    #[error(transparent)]
    Local(#[from] std::io::Error),
}

impl BucketError {
    /// Whether the problem is that of one object, so that others may still be readable.
    pub const fn is_unreadable_object(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::WrongKey(_))
    }
}
