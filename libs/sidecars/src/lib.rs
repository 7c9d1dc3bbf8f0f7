//! The sidecars of sites, over mutually authenticated TLS: what they are asked, and the server that answers.
//!
//! ```text
//! holder's sidecar ─promise─► peer's sidecar        controller ─consent, status─► sidecar
//! ```
//!
//! Each side proves its name by its certificate, whatever address it is reached at: a sidecar is
//! `<site>.<group>.<namespace>.sidecar.bloodraven`, a controller `controller.bloodraven`. So the key of one site cannot be used in the name
//! of another. Certificates are replaced under the running process, and their end is told of beforehand.

mod client;
mod credentials;
mod identity;
mod proof;
mod server;
mod validity;
mod wire;

pub use client::SidecarClient;
pub use credentials::Credentials;
pub use identity::{Identity, IdentityError};
pub use proof::{certificate_end, is_signed, proves};
pub use server::{Answer, Request, Responder, serve};
