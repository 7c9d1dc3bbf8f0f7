//! The encoding of every message, and its compatibility with the published files.

mod codec;
mod golden;
mod samples;
