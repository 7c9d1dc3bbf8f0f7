//! The group under test: the Compose file's group, in a separate Compose project.

mod caches;
mod container;
mod group;
mod hardware;
mod lease;
mod pods;
mod project;

pub use container::Container;
pub use group::{
    APPLICATION, ComposeGroup, ErrantCounts, Events, errant_counts, has_durability, is_ready, reclone_request,
};
pub use hardware::{DATA_DIR, Hardware, OWN_SITE};
pub use lease::{LeaseTerm, WriteLease};
pub use pods::{Pod, Pods, SITES};
pub use project::{Project, ProjectOptions, checked_output, docker, tools_image, with_project};
