//! The commands and links in the checkout's documentation.

mod commands;
mod faults;
mod links;
