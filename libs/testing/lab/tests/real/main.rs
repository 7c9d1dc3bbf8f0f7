//! The lab's servers and faults.

mod faults;
mod kubernetes;
mod lifecycle;
mod mysql;
