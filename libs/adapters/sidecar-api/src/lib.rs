//! Client and server for the sidecar API, over mutual TLS.
//!
//! ```text
//! holder's sidecar ─promise─► peer's sidecar        controller ─consent, status─► sidecar
//! ```
//!
//! Each side is identified by the name in its certificate, regardless of its address. A sidecar is
//! `<site>.<group>.<namespace>.sidecar.bloodraven` and a controller is `controller.bloodraven`, so one site's key
//! cannot be used to impersonate another site. Certificates are reloaded without a restart, and a warning is logged
//! before they expire.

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
pub use proof::{CertificateError, certificate_expiry, verify_certificate_chain, verify_certificate_identity};
pub use server::{Answer, Request, Responder, serve};
