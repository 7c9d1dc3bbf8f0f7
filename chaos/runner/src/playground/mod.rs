//! The group under test: the Compose file's group, in a separate Compose project.

mod caches;
mod container;
mod group;
mod hardware;
mod lease;
mod pods;
mod project;

pub use container::Container;
pub use group::{APPLICATION, ComposeGroup, Events, Parted, copy_request, has_durability, is_ready, parted};
pub use hardware::{DATA, Hardware, OWN_SITE};
pub use lease::{LeaseTerm, WriteLease};
pub use pods::{Pod, Pods, SITES};
pub(crate) use project::tools_image;
pub use project::{Extras, Project, checked, docker, with_project};
