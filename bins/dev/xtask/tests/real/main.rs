//! The packages and the release, built with the real tools.

mod package;
mod release;
