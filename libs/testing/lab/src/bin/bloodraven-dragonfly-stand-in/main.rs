//! A stand-in for a Dragonfly server, for tests where the real one is not available. It speaks RESP2, replicates to other
//! stand-ins, and fails over with the replies and hazards of version 1.40.1.
//! `libs/adapters/cache/tests/real/dragonfly.transcript` checks it against replies recorded from that version.
//!
//! ```text
//! REPLTAKEOVER to a replica ─► request over its link ─► master locks (-LOADING), catches it up, replies, exits 0
//!   no master left: a frozen master obeys when it resumes, even if the replica timed out    (danger A)
//!   two masters:    REPLICAOF NO ONE meanwhile drops the request, the old master continues  (danger B)
//!   stale master:   restarted, it loads its last snapshot and accepts writes                (danger C)
//! ```
//!
//! It implements only the commands that a failover and its tests need. Every synchronisation is a full one, where the real
//! server can sometimes resume. `CONFIG SET stand-in-…` injects faults.

mod clients;
mod commands;
mod info;
mod keyspace;
mod master;
mod node;
mod replica;
mod resp;
mod settings;
mod store;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::node::Node;
use crate::settings::Settings;

/// How often a master deletes expired keys.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bloodraven-dragonfly-stand-in: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start() -> std::io::Result<()> {
    let settings = Settings::from_arguments(std::env::args().skip(1))?;
    // One thread, like the real server with `--proactor_threads=1`, so no client observes another client's intermediate
    // state.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(settings))
}

async fn serve(settings: Settings) -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let listener = TcpListener::bind((settings.bind.as_str(), settings.port)).await?;
    let master = settings.replica_of.clone();
    let node = Arc::new(Node::new(settings));
    match master {
        // With `--replicaof` the real server ignores its snapshot, even when the master is down.
        Some(master) => replica::become_replica(&node, master, None),
        None => node.load_snapshot()?,
    }
    println!("serving on {}", listener.local_addr()?);
    let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                tokio::spawn(clients::serve(Arc::clone(&node), accepted?.0));
            }
            _ = expiry.tick() => node.state().delete_expired_keys(),
            _ = terminate.recv() => return node.save_at_exit(),
            _ = interrupt.recv() => return node.save_at_exit(),
            () = node.exit.cancelled() => return Ok(()),
        }
    }
}
