//! The takeover procedures of Dragonfly and of Valkey or Redis. Each sends its command once, and succeeds only if this
//! process receives the reply and observes the new role.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_ports::{CacheAddress, CacheError, CacheTakeover, ConfirmedTakeover, TakeoverError};
use bloodraven_types::cache::{AttachedCache, CacheEngine, CacheObservation, CacheRole};
use redis::cmd;

use crate::clients;
use crate::connections::{Connection, Connections, text};
use crate::observe::{connect, info, observe, section};
use crate::replication_user::prepare_handover;

/// How long the caller waits for the reply to `FAILOVER ABORT`. MySQL may be fenced during the wait.
const ABORT_REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// Checks both servers, sends the engine's takeover command, and waits for the result.
pub(crate) async fn take_over(
    connections: &Connections,
    takeover: &CacheTakeover,
) -> Result<ConfirmedTakeover, TakeoverError> {
    // The takeover's connection is never reused, so that a late reply cannot be mistaken for the reply to another
    // command.
    let sides = async {
        tokio::try_join!(
            connect(connections, &takeover.source),
            connect(connections, &takeover.target)
        )
    };
    let timeout = Duration::from_secs(takeover.timeout_seconds);
    let sides = tokio::time::timeout(timeout, sides).await;
    let sides = sides.map_err(|_elapsed| refused(format!("the caches did not respond within {timeout:?}")))?;
    let ((source, master), (mut target, replica)) = sides.map_err(not_sent)?;
    check_preconditions(takeover, &master, &replica)?;
    match replica.engine {
        CacheEngine::Dragonfly => {
            // No command goes to the source. It is polled right after a failure, when there is no time to connect across sites.
            connections.put(source);
            take_over_dragonfly(&mut target, takeover, &replica).await
        }
        CacheEngine::Valkey | CacheEngine::Redis => {
            let known = find_online_entry(connections, &takeover.target, &master).await?;
            let handover = Handover {
                connections,
                takeover,
                source,
                target,
                known,
            };
            handover.run(master.engine).await
        }
    }
}

/// Checks the takeover's preconditions.
fn check_preconditions(
    takeover: &CacheTakeover,
    master: &CacheObservation,
    replica: &CacheObservation,
) -> Result<(), TakeoverError> {
    let (from, to) = (&takeover.source.site, &takeover.target.site);
    if !master.is_master() {
        return Err(refused(format!("the cache at \"{from}\" is not a master")));
    }
    let Some(link) = replica.link() else {
        return Err(refused(format!("the cache at \"{to}\" is already a master")));
    };
    if master.engine != replica.engine {
        let (one, other) = (master.engine.as_str(), replica.engine.as_str());
        return Err(refused(format!("\"{from}\" runs {one}, but \"{to}\" runs {other}")));
    }
    if !link.up || link.syncing || replica.offset.is_none() {
        return Err(refused(format!("the cache at \"{to}\" is not synchronised yet")));
    }
    if master.replication_id.is_some() && master.replication_id != replica.replication_id {
        return Err(refused(format!(
            "the cache at \"{to}\" has replication ID {:?}, but \"{from}\" has {:?}",
            replica.replication_id, master.replication_id
        )));
    }
    Ok(())
}

/// Sends `REPLTAKEOVER` to the replica, which replies when the takeover is complete. The old master then exits.
async fn take_over_dragonfly(
    target: &mut Connection,
    takeover: &CacheTakeover,
    before: &CacheObservation,
) -> Result<ConfirmedTakeover, TakeoverError> {
    let mut command = cmd("REPLTAKEOVER");
    command.arg(takeover.timeout_seconds);
    let within = Duration::from_secs(takeover.timeout_seconds) + takeover.reply_grace;
    target
        .query_within(&command, "REPLTAKEOVER", within)
        .await
        .map_err(unconfirmed)?;
    let after = observe(target).await.map_err(unconfirmed)?;
    if !after.is_master() {
        let reason = "the target acknowledged the takeover but is not a master".to_owned();
        return Err(TakeoverError::Unconfirmed { reason });
    }
    Ok(ConfirmedTakeover {
        method: CacheEngine::Dragonfly.takeover_method(),
        // A new master reports no offset until its first replica connects.
        target_offset: after.offset.max(before.offset),
        replication_id: after.observation.replication_id,
    })
}

/// A `FAILOVER` between two Valkey or Redis servers.
struct Handover<'a> {
    connections: &'a Connections,
    takeover: &'a CacheTakeover,
    source: Connection,
    target: Connection,
    /// The target, as the source lists it.
    known: AttachedCache,
}

/// The outcome of a `FAILOVER`.
enum Outcome {
    Done(Box<CacheObservation>),
    RolledBack,
    Stuck(&'static str),
}

impl Handover<'_> {
    /// Sends `FAILOVER TO` to the master. The reply only confirms the start; the roles of both servers confirm
    /// completion.
    async fn run(mut self, engine: CacheEngine) -> Result<ConfirmedTakeover, TakeoverError> {
        // A master that was never a replica may lack the replication password. It would then take its role back after a
        // second without reporting an error.
        prepare_handover(self.connections, &mut self.source, &mut self.target)
            .await
            .map_err(not_sent)?;
        let milliseconds = self.takeover.timeout_seconds.saturating_mul(1000);
        let mut command = cmd("FAILOVER");
        command
            .arg("TO")
            .arg(&self.known.host)
            .arg(self.known.port)
            .arg("TIMEOUT")
            .arg(milliseconds);
        let limit = Duration::from_secs(self.takeover.timeout_seconds) + self.takeover.reply_grace;
        let (connections, replica) = (self.connections, &self.takeover.target);
        let handing_over = tokio::time::timeout(limit, async {
            self.source.query(&command, "FAILOVER").await.map_err(unconfirmed)?;
            Ok(self.wait_for_outcome().await)
        });
        let outcome = tokio::select! {
            outcome = handing_over => outcome.unwrap_or(Ok(Outcome::Stuck("timed out")))?,
            never = request_acknowledgements(connections, replica) => match never {},
        };
        match outcome {
            Outcome::Done(master) => Ok(ConfirmedTakeover {
                method: engine.takeover_method(),
                target_offset: master.offset,
                replication_id: master.replication_id,
            }),
            Outcome::RolledBack => Err(TakeoverError::Unconfirmed {
                reason: format!(
                    "\"{}\" abandoned the FAILOVER and is the master again",
                    self.takeover.source.site
                ),
            }),
            Outcome::Stuck(why) => Err(self.abort(why).await),
        }
    }

    /// Polls until the outcome is known. Errors are ignored, because a server may reject commands while it changes its
    /// role.
    async fn wait_for_outcome(&mut self) -> Outcome {
        loop {
            if let Ok(Some(outcome)) = self.poll_outcome().await {
                return outcome;
            }
            tokio::time::sleep(self.connections.options().poll_interval).await;
        }
    }

    /// Infers the outcome from the roles, because a fast failover completes before any intermediate state is observed.
    async fn poll_outcome(&mut self) -> Result<Option<Outcome>, CacheError> {
        let answer = self.source.query(&section("replication"), "INFO replication").await?;
        let old = info(&self.source, &answer)?;
        let settled = old.get("master_failover_state") == Some("no-failover");
        let is_target = |one: &AttachedCache| one.host == self.known.host && one.port == self.known.port;
        match old.role() {
            Some(CacheRole::Replica(link)) if settled && link.port == self.known.port => {
                let after = observe(&mut self.target).await?;
                Ok(after.is_master().then(|| Outcome::Done(Box::new(after.observation))))
            }
            Some(CacheRole::Master { .. }) if settled => Ok(Some(Outcome::RolledBack)),
            // During a failover the master accepts no replica connections, so it would block all writes until its
            // timeout.
            Some(CacheRole::Master { replicas }) if !replicas.iter().any(is_target) => {
                Ok(Some(Outcome::Stuck("the target lost its connection")))
            }
            Some(CacheRole::Replica(_) | CacheRole::Master { .. }) | None => Ok(None),
        }
    }

    /// Aborts the failover so that the master accepts writes again. The command outlives this call in case the master
    /// is slow.
    async fn abort(&self, why: &str) -> TakeoverError {
        let (connections, source) = (self.connections.clone(), self.takeover.source.clone());
        let aborting = tokio::spawn(async move {
            let mut command = cmd("FAILOVER");
            command.arg("ABORT");
            connections.open(&source).await?.query(&command, "FAILOVER ABORT").await
        });
        let reply = match tokio::time::timeout(ABORT_REPLY_TIMEOUT, aborting).await {
            Ok(Ok(Ok(answer))) => text(&answer).unwrap_or_default(),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(_)) | Err(_) => "no response yet".to_owned(),
        };
        TakeoverError::Unconfirmed {
            reason: format!("FAILOVER was aborted ({why}); ABORT: {reply}"),
        }
    }
}

/// The master blocks all writes until its replica has acknowledged everything. A replica acknowledges once a second, or
/// immediately on `REPLCONF GETACK`. That command has no reply, so it uses a separate connection. If it fails, the
/// failover only takes longer.
async fn request_acknowledgements(connections: &Connections, replica: &CacheAddress) -> Infallible {
    let mut command = cmd("REPLCONF");
    command.arg("GETACK").arg("*").set_no_response(true);
    if let Ok(mut connection) = connections.open(replica).await {
        while connection.query(&command, "REPLCONF GETACK").await.is_ok() {
            tokio::time::sleep(connections.options().poll_interval).await;
        }
    }
    std::future::pending().await
}

/// Finds the target in the master's replica list. `FAILOVER TO` accepts only the exact address listed there.
async fn find_online_entry(
    connections: &Connections,
    target: &CacheAddress,
    master: &CacheObservation,
) -> Result<AttachedCache, TakeoverError> {
    match find_replica_entry(connections, target, master).await {
        Some(replica) if replica.online => Ok(replica),
        Some(_) => Err(refused(format!(
            "the master does not list \"{}\" as online",
            target.site
        ))),
        None => Err(refused(format!(
            "the master lists no replica at {target}; if NAT changes that replica's source address, set its replica-announce-ip"
        ))),
    }
}

/// The master's entry for a replica. Given two entries, `FAILOVER` uses the first, even if the replica has abandoned
/// that connection.
pub(crate) async fn find_replica_entry(
    connections: &Connections,
    target: &CacheAddress,
    master: &CacheObservation,
) -> Option<AttachedCache> {
    let CacheRole::Master { replicas } = &master.role else {
        return None;
    };
    let mut addresses: Vec<SocketAddr> = Vec::new();
    if let Ok(found) = tokio::net::lookup_host((target.host.as_str(), target.port)).await {
        addresses.extend(found);
    }
    let find = |addresses: &[SocketAddr]| {
        replicas.iter().find(|replica| {
            let is_at = |ip| addresses.contains(&SocketAddr::new(ip, replica.port));
            (replica.host == target.host && replica.port == target.port) || replica.host.parse().is_ok_and(is_at)
        })
    };
    if let Some(replica) = find(&addresses) {
        return Some(replica.clone());
    }
    // Behind a Service, the spec has the cluster IP and the master lists the pod's.
    if let Some(replica) = find(own_address(connections, target).await.as_slice()) {
        return Some(replica.clone());
    }
    let mut on_port = replicas.iter().filter(|replica| replica.port == target.port);
    on_port.next().filter(|_| on_port.next().is_none()).cloned()
}

/// The address at which a server has accepted this process's connection.
async fn own_address(connections: &Connections, server: &CacheAddress) -> Option<SocketAddr> {
    let mut connection = connections.take(server).await.ok()?;
    let address = clients::local_address(&mut connection).await.ok()?;
    connections.put(connection);
    address
}

fn refused(reason: String) -> TakeoverError {
    TakeoverError::NotSent { reason }
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn not_sent(error: CacheError) -> TakeoverError {
    refused(error.to_string())
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn unconfirmed(error: CacheError) -> TakeoverError {
    TakeoverError::Unconfirmed {
        reason: error.to_string(),
    }
}
