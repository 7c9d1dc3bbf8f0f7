//! The custom resource: its definition, its validation, and the objects that users and earlier releases have stored.

mod argocd;
mod definition;
mod released;
mod status;
mod validation;
