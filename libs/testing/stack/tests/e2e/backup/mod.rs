//! Backups, the archive of the binary log, and restores.

mod accounts;
mod after_fence;
mod archive;
mod awkward;
mod buckets;
mod checks;
mod copy;
mod damage;
mod encrypted;
mod in_place;
mod kills;
mod refusals;
mod schemas;
mod search;
mod space;
mod tables;
mod upgrade;
