//! The two ways in which a cache takes over. Each asks once, and a success is what this process was told and has seen.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_ports::{CacheAddress, CacheError, CacheTaken, CacheTakeover, TakeoverError};
use bloodraven_types::cache::{AttachedCache, CacheEngine, CacheObservation, CacheRole};
use redis::cmd;

use crate::clients;
use crate::connections::{Connection, Connections};
use crate::observe::{connect, info, observe, section, text};

/// How long the caller waits for the answer to `FAILOVER ABORT`. MySQL may be fenced meanwhile.
const ABORT_REPLY: Duration = Duration::from_millis(200);

/// Looks at both servers, asks the right one, and waits.
pub(crate) async fn take_over(
    connections: &Connections,
    takeover: &CacheTakeover,
) -> Result<CacheTaken, TakeoverError> {
    // A connection that carries the takeover is never reused: a late answer must not be taken for that of another command.
    let sides = async {
        tokio::try_join!(
            connect(connections, &takeover.source),
            connect(connections, &takeover.target)
        )
    };
    let timeout = Duration::from_secs(takeover.timeout_seconds);
    let sides = tokio::time::timeout(timeout, sides).await;
    let sides = sides.map_err(|_elapsed| refused(format!("the caches did not answer within {timeout:?}")))?;
    let ((source, master), (mut target, replica)) = sides.map_err(not_sent)?;
    check(takeover, &master, &replica)?;
    match replica.engine {
        CacheEngine::Dragonfly => {
            // No command goes to the source. It is polled right after a failure, when there is no time to connect across sites.
            connections.put(source);
            dragonfly(&mut target, takeover, &replica).await
        }
        CacheEngine::Valkey | CacheEngine::Redis => {
            let known = known_as(connections, &takeover.target, &master).await?;
            let handover = Handover {
                connections,
                takeover,
                source,
                target,
                known,
            };
            handover.carry_out(master.engine).await
        }
    }
}

/// What must be so before anything is asked for.
fn check(takeover: &CacheTakeover, master: &CacheObservation, replica: &CacheObservation) -> Result<(), TakeoverError> {
    let (from, to) = (&takeover.source.site, &takeover.target.site);
    if !master.is_master() {
        return Err(refused(format!("the cache of \"{from}\" is no master")));
    }
    let Some(link) = replica.link() else {
        return Err(refused(format!("the cache of \"{to}\" is a master already")));
    };
    if master.engine != replica.engine {
        let (one, other) = (master.engine.as_str(), replica.engine.as_str());
        return Err(refused(format!("\"{from}\" is {one} and \"{to}\" is {other}")));
    }
    if !link.up || link.syncing || replica.offset.is_none() {
        return Err(refused(format!("the cache of \"{to}\" does not follow yet")));
    }
    if master.replication_id.is_some() && master.replication_id != replica.replication_id {
        return Err(refused(format!(
            "the cache of \"{to}\" has the history {:?}, that of \"{from}\" {:?}",
            replica.replication_id, master.replication_id
        )));
    }
    Ok(())
}

/// `REPLTAKEOVER` to the replica: the answer comes when it is done. The old master's process ends by itself.
async fn dragonfly(
    target: &mut Connection,
    takeover: &CacheTakeover,
    before: &CacheObservation,
) -> Result<CacheTaken, TakeoverError> {
    let mut command = cmd("REPLTAKEOVER");
    command.arg(takeover.timeout_seconds);
    let within = Duration::from_secs(takeover.timeout_seconds) + takeover.reply_grace;
    target
        .ask_within(&command, "REPLTAKEOVER", within)
        .await
        .map_err(unconfirmed)?;
    let after = observe(target).await.map_err(unconfirmed)?;
    if !after.is_master() {
        let reason = "the target acknowledged the takeover and is no master".to_owned();
        return Err(TakeoverError::Unconfirmed { reason });
    }
    Ok(CacheTaken {
        method: CacheEngine::Dragonfly.takeover_method(),
        // A new master has no offset of its own before its first replica.
        target_offset: after.offset.max(before.offset),
        replication_id: after.observation.replication_id,
    })
}

/// A handover between two servers of Valkey's kind.
struct Handover<'a> {
    connections: &'a Connections,
    takeover: &'a CacheTakeover,
    source: Connection,
    target: Connection,
    /// The target, as the source lists it.
    known: AttachedCache,
}

/// How it stands.
enum Standing {
    Done(Box<CacheObservation>),
    RolledBack,
    Stuck(&'static str),
}

impl Handover<'_> {
    /// `FAILOVER TO` to the primary: the answer says that it has begun, the roles of both servers say that it is done.
    async fn carry_out(mut self, engine: CacheEngine) -> Result<CacheTaken, TakeoverError> {
        // A primary that was never a replica may not know the password: it would take its role back after a second and report no error.
        self.connections
            .set_replication_login(&mut self.source)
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
            self.source.ask(&command, "FAILOVER").await.map_err(unconfirmed)?;
            Ok(self.settled().await)
        });
        let standing = tokio::select! {
            standing = handing_over => standing.unwrap_or(Ok(Standing::Stuck("it was not over in time")))?,
            never = ask_for_acknowledgements(connections, replica) => match never {},
        };
        match standing {
            Standing::Done(master) => Ok(CacheTaken {
                method: engine.takeover_method(),
                target_offset: master.offset,
                replication_id: master.replication_id,
            }),
            Standing::RolledBack => Err(TakeoverError::Unconfirmed {
                reason: format!("\"{}\" gave the handover up and leads again", self.takeover.source.site),
            }),
            Standing::Stuck(why) => Err(self.abort(why).await),
        }
    }

    /// Polls until the handover is decided. An error decides nothing: a server that changes its role may refuse a command.
    async fn settled(&mut self) -> Standing {
        loop {
            if let Ok(Some(standing)) = self.look().await {
                return standing;
            }
            tokio::time::sleep(self.connections.options().poll_interval).await;
        }
    }

    /// The roles decide, not the order of the states: a fast switch is over before any of them is seen.
    async fn look(&mut self) -> Result<Option<Standing>, CacheError> {
        let answer = self.source.ask(&section("replication"), "INFO replication").await?;
        let old = info(&self.source, &answer)?;
        let settled = old.get("master_failover_state") == Some("no-failover");
        let is_target = |one: &AttachedCache| one.host == self.known.host && one.port == self.known.port;
        match old.role() {
            Some(CacheRole::Replica(link)) if settled && link.port == self.known.port => {
                let after = observe(&mut self.target).await?;
                Ok(after.is_master().then(|| Standing::Done(Box::new(after.observation))))
            }
            Some(CacheRole::Master { .. }) if settled => Ok(Some(Standing::RolledBack)),
            // A primary that hands over lets no replica connect, and would hold all writes for the rest of its time.
            Some(CacheRole::Master { replicas }) if !replicas.iter().any(is_target) => {
                Ok(Some(Standing::Stuck("the target lost its connection")))
            }
            Some(CacheRole::Replica(_) | CacheRole::Master { .. }) | None => Ok(None),
        }
    }

    /// Tells the primary to give up, so that it accepts writes again. The command outlives this call, for a primary that is slow.
    async fn abort(&self, why: &str) -> TakeoverError {
        let (connections, source) = (self.connections.clone(), self.takeover.source.clone());
        let aborting = tokio::spawn(async move {
            let mut command = cmd("FAILOVER");
            command.arg("ABORT");
            connections.open(&source).await?.ask(&command, "FAILOVER ABORT").await
        });
        let said = match tokio::time::timeout(ABORT_REPLY, aborting).await {
            Ok(Ok(Ok(answer))) => text(&answer).unwrap_or_default(),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(_)) | Err(_) => "no answer yet".to_owned(),
        };
        TakeoverError::Unconfirmed {
            reason: format!("the handover was given up ({why}); ABORT: {said}"),
        }
    }
}

/// The primary hands over once its replica has acknowledged everything, and holds all writes until then. By itself a replica
/// acknowledges once a second; asked for it, at once. There is no answer to that, so it has a connection of its own, and
/// without it the handover only takes longer.
async fn ask_for_acknowledgements(connections: &Connections, replica: &CacheAddress) -> Infallible {
    let mut command = cmd("REPLCONF");
    command.arg("GETACK").arg("*").set_no_response(true);
    if let Ok(mut connection) = connections.open(replica).await {
        while connection.ask(&command, "REPLCONF GETACK").await.is_ok() {
            tokio::time::sleep(connections.options().poll_interval).await;
        }
    }
    std::future::pending().await
}

/// The primary takes a target only by the very text under which it lists it.
async fn known_as(
    connections: &Connections,
    target: &CacheAddress,
    master: &CacheObservation,
) -> Result<AttachedCache, TakeoverError> {
    match listed(connections, target, master).await {
        Some(replica) if replica.online => Ok(replica),
        Some(_) => Err(refused(format!("\"{}\" is not online for its master", target.site))),
        None => Err(refused(format!(
            "the master lists no replica at {target}; if NAT changes that replica's source address, set its replica-announce-ip"
        ))),
    }
}

/// The master's entry for a replica. Of two entries `FAILOVER` uses the first, even if that is a connection that the replica has left.
pub(crate) async fn listed(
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

#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err takes")]
fn not_sent(error: CacheError) -> TakeoverError {
    refused(error.to_string())
}

#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err takes")]
fn unconfirmed(error: CacheError) -> TakeoverError {
    TakeoverError::Unconfirmed {
        reason: error.to_string(),
    }
}
