//! The proxy between real clients and two real MySQL servers. The tests play the controllers' part in a failover.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "helpers of tests may panic as tests may"
)]

mod accounts;
mod differential;
mod early_logins;
mod fixture;
mod instruments;
mod kills;
mod logins;
mod losses;
mod manual;
mod moves;
mod nested;
mod pools;
mod programs;
mod raw;
mod relay;
mod resources;
mod surveys;
