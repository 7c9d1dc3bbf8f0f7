//! The calls that send several statements in one round trip.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bloodraven_lab::{FaultNetwork, Lab, LinkFault, LinkRule, MysqlAccount};
use bloodraven_mysql::{MysqlDatabase, MysqlSession};
use bloodraven_ports::{
    ApplicationSession, Database as _, DatabaseError, DatabaseSession as _, RoleStatements, ServerAddress,
};
use mysql_async::prelude::Queryable as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::fixture::{
    REPLICA, SOURCE, application, create_table, eventually, is_listed, one_server, options, root, session, two_servers,
};

async fn session_through(lab: &Lab, site: &str, relay: SocketAddr) -> MysqlSession {
    let address = ServerAddress {
        site: site.into(),
        host: relay.ip().to_string(),
        port: relay.port(),
        group: None,
    };
    MysqlDatabase::new(options(lab)).open(&address).await.unwrap()
}

/// A session, and a function that returns the number of its round trips since the last call.
async fn counted_session(lab: &Lab, site: &str) -> (MysqlSession, impl Fn() -> u32 + use<>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (relay, server) = (listener.local_addr().unwrap(), lab.site(site).unwrap().address());
    let count = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&count);
    tokio::spawn(async move {
        let mut client = listener.accept().await.unwrap().0;
        let mut server = TcpStream::connect(server).await.unwrap();
        let (mut request, mut response, mut is_answered) = (vec![0; 65_536], vec![0; 65_536], true);
        loop {
            tokio::select! {
                Ok(read @ 1..) = client.read(&mut request) => {
                    counter.fetch_add(u32::from(std::mem::take(&mut is_answered)), Ordering::SeqCst);
                    server.write_all(&request[..read]).await.unwrap();
                }
                Ok(read @ 1..) = server.read(&mut response) => {
                    is_answered = true;
                    client.write_all(&response[..read]).await.unwrap();
                }
                else => return,
            }
        }
    });
    let session = session_through(lab, site, relay).await;
    count.store(0, Ordering::SeqCst);
    (session, move || count.swap(0, Ordering::SeqCst))
}

/// Each step of a planned failover takes one round trip, and has the results of its separate statements.
#[tokio::test(flavor = "multi_thread")]
async fn each_step_takes_one_round_trip() {
    let lab = two_servers("batches").await;
    create_table(&lab).await;
    let client = application(&lab, SOURCE).await;

    let (mut source, round_trips) = counted_session(&lab, SOURCE).await;
    let (_, before) = source.acquire_role_lock_and_observe().await.unwrap();
    assert!(before.is_writable());
    let fence = source.fence_and_read_back().await.unwrap();
    assert!(fence.observed.is_fenced());
    assert_eq!(fence.prepared_xa, Some(Vec::new()));
    let snapshot = source.observe_and_list_sessions().await.unwrap();
    assert_eq!(snapshot.observed, fence.observed);
    let sessions = snapshot.applications.unwrap();
    assert!(sessions.iter().any(|session| session.id == u64::from(client.id())));
    assert_eq!(round_trips(), 3);
    let newcomer = application(&lab, SOURCE).await;
    let is_client = |session: &ApplicationSession| session.id == u64::from(client.id());
    let clients: Vec<_> = sessions
        .iter()
        .filter(|session| is_client(session))
        .map(Into::into)
        .collect();
    // The second batch is aborted at a session that is gone, so the list needs a round trip of its own.
    for expected in [1, 2] {
        let mut result = source.kill_all_and_list(&clients).await.unwrap();
        assert!(result.denied.is_empty());
        assert!(
            result
                .remaining
                .iter()
                .any(|session| session.id == u64::from(newcomer.id()))
        );
        assert_eq!(round_trips(), expected);
        let deadline = Instant::now() + Duration::from_secs(20);
        while result.remaining.iter().any(is_client) {
            assert!(Instant::now() < deadline, "the killed session is still listed");
            result.remaining = source.application_sessions().await.unwrap();
        }
        round_trips();
    }

    let (mut target, round_trips) = counted_session(&lab, REPLICA).await;
    let fenced = &fence.observed.gtid_executed;
    let wait = target.wait_and_read_gtid_executed(fenced, Duration::from_secs(20));
    assert_eq!(&wait.await.unwrap().1, fenced);
    let (_, replica) = target.acquire_role_lock_and_observe().await.unwrap();
    assert_eq!(replica.channels.len(), 1);
    assert!(target.detach_and_observe().await.unwrap().0.channels.is_empty());
    target.make_writable().await.unwrap();
    assert!(target.observe_and_release_role_lock().await.unwrap().is_writable());
    target.release_role_lock().await.unwrap();
    assert_eq!(round_trips(), 5);
    let next_holder = session(&lab, REPLICA).await.acquire_role_lock().await.unwrap();
    assert_eq!(next_holder.killed_holder, None);
}

/// A batch takes the role lock from another holder, lists a prepared XA transaction, and still fences if the account
/// may not list those.
#[tokio::test(flavor = "multi_thread")]
async fn obstacles_are_handled_as_by_single_statements() {
    let lab = one_server("batch-obstacles").await;
    create_table(&lab).await;
    let (mut holder, mut next) = (session(&lab, SOURCE).await, session(&lab, SOURCE).await);
    holder.acquire_role_lock().await.unwrap();
    let (taken, _) = next.acquire_role_lock_and_observe().await.unwrap();
    assert_eq!(taken.killed_holder, Some(holder.connection_id()));

    let mut client = application(&lab, SOURCE).await;
    let prepare = "XA START 'x'; INSERT INTO t (n) VALUES (1); XA END 'x'; XA PREPARE 'x'";
    client.query_drop(prepare).await.unwrap();
    let fence = next.fence_and_read_back().await.unwrap();
    assert_eq!(fence.prepared_xa, Some(vec!["x".to_owned()]));

    next.make_writable().await.unwrap();
    let user = &lab.mysql_account(MysqlAccount::Bloodraven).user;
    let revoke = format!("REVOKE XA_RECOVER_ADMIN ON *.* FROM '{user}'");
    root(&lab, SOURCE).await.query_drop(revoke).await.unwrap();
    let fence = session(&lab, SOURCE).await.fence_and_read_back().await.unwrap();
    assert!(fence.observed.is_fenced());
    assert_eq!(fence.prepared_xa, None);
}

/// A detachment that a healed partition delivers long after its sender timed out keeps the relay log, which may hold
/// the only copy of an acknowledged write by then.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_detachment_resets_nothing() {
    let lab = two_servers("late-detachment").await;
    let network = FaultNetwork::default();
    let relay = network
        .relay(REPLICA, lab.site(REPLICA).unwrap().address())
        .await
        .unwrap();
    let mut late = session_through(&lab, REPLICA, relay).await;
    late.observe().await.unwrap();
    let id = late.connection_id();
    let cut = network.apply([LinkRule::everywhere(LinkFault::Cut)]);
    let sent = Instant::now();
    let outcome = late.detach_and_observe().await;
    assert_matches!(outcome, Err(DatabaseError::OutcomeUnknown { .. }));
    drop(late);
    tokio::time::sleep_until(sent + Duration::from_secs(6)).await;
    drop(cut);
    let mut admin = root(&lab, REPLICA).await;
    eventually("the late session has ended", async || !is_listed(&mut admin, id).await).await;
    let observed = session(&lab, REPLICA).await.observe().await.unwrap();
    assert_eq!(observed.channels.len(), 1);
}
