//! The adapter against real servers of the lab.
// `cfg(test)` is always set here. It tells clippy that helpers may panic as tests do.

#[cfg(test)]
mod bad_servers;
#[cfg(test)]
mod batches;
#[cfg(test)]
mod blockers;
#[cfg(test)]
mod credentials;
#[cfg(test)]
mod encryption;
#[cfg(test)]
mod fence;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod guard;
#[cfg(test)]
mod keyring;
#[cfg(test)]
mod preflight;
#[cfg(test)]
mod repairs;
#[cfg(test)]
mod replication;
#[cfg(test)]
mod role_lock;
#[cfg(test)]
mod semi_sync;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod statements;
#[cfg(test)]
mod tails;
