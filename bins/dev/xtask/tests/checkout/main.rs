//! The commands and links in the checkout's documentation, and its records about the tests.

mod commands;
mod durations;
mod faults;
mod links;
