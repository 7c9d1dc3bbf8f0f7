//! The client sends each request once, whatever the server does with it.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use bloodraven_crd::read;
use bloodraven_kubernetes::{ConnectOptions, KubernetesStore, StoreOptions, connect};
use bloodraven_ports::{AnnotationChanges, Clock, GroupStore, SitesUpdate, StoreError};
use bloodraven_types::{Group, Timestamp};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

/// The server's behaviour after it has read a request.
#[derive(Clone, Copy)]
enum Behaviour {
    /// Responds with this status.
    Respond(&'static str),
    /// Closes the connection.
    Close,
    /// Never responds.
    Hang,
}

/// A server that follows a scripted behaviour for each request and records its request line.
struct Server {
    store: KubernetesStore,
    requests: Arc<Mutex<Vec<String>>>,
}

#[derive(Clone)]
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_unix_seconds(0)
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        tokio::time::sleep(duration)
    }
}

impl Server {
    async fn start(behaviour: &'static [Behaviour]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(serve(connection, behaviour, seen.clone()));
            }
        });
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("kubeconfig");
        let text = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "c",
            "clusters": [{ "name": "c", "cluster": { "server": format!("http://{address}") } }],
            "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
            "users": [{ "name": "c", "user": {} }],
        });
        std::fs::write(&kubeconfig, text.to_string()).unwrap();
        let options = ConnectOptions {
            kubeconfig: Some(kubeconfig),
            component: "test",
        };
        let client = connect(&options).await.unwrap();
        let options = StoreOptions {
            read_timeout: Duration::from_secs(1),
            write_timeout: Duration::from_secs(1),
            instance: "test".to_owned(),
        };
        Self {
            store: KubernetesStore::new(client, StoppedClock, options),
            requests,
        }
    }
}

async fn serve(connection: TcpStream, behaviour: &[Behaviour], seen: Arc<Mutex<Vec<String>>>) {
    let mut connection = BufReader::new(connection);
    while let Some(line) = read_request(&mut connection).await {
        let number = {
            let mut seen = seen.lock().await;
            seen.push(line);
            seen.len() - 1
        };
        match behaviour.get(number).or(behaviour.last()) {
            Some(Behaviour::Respond(status)) => {
                let code: u16 = status.split(' ').next().unwrap().parse().unwrap();
                let body = json!({ "kind": "Status", "status": "Failure", "message": "no", "code": code }).to_string();
                let length = body.len();
                let answer = format!("HTTP/1.1 {status}\r\nretry-after: 0\r\ncontent-length: {length}\r\n\r\n{body}");
                connection.write_all(answer.as_bytes()).await.unwrap();
            }
            Some(Behaviour::Close) | None => return,
            Some(Behaviour::Hang) => std::future::pending().await,
        }
    }
}

/// Reads the next request, including its body, and returns its request line.
async fn read_request(connection: &mut BufReader<TcpStream>) -> Option<String> {
    let mut first = String::new();
    if connection.read_line(&mut first).await.unwrap_or(0) == 0 {
        return None;
    }
    let mut length = 0;
    let mut names_component = false;
    loop {
        let mut header = String::new();
        connection.read_line(&mut header).await.unwrap();
        if header.trim().is_empty() {
            break;
        }
        let header = header.to_ascii_lowercase();
        if let Some(value) = header.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        names_component |= header.starts_with("user-agent: bloodraven-test/");
    }
    // The audit log needs the user agent to tell the components apart. This panic fails the test by not responding.
    assert!(names_component, "{first}");
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await.unwrap();
    Some(first.trim().to_owned())
}

fn group() -> Group {
    read(json!({
        "apiVersion": "shipstream.io/v1alpha1",
        "kind": "MysqlFailoverGroup",
        "metadata": { "namespace": "default", "name": "orders", "uid": "u-1", "resourceVersion": "7" },
        "spec": { "sites": [] },
    }))
    .unwrap()
}

async fn writes(store: &KubernetesStore) -> [StoreError; 3] {
    let group = group();
    let annotations = AnnotationChanges::from([("a/b".to_owned(), None)]);
    let sites = SitesUpdate {
        active_site: None,
        sites: Vec::new(),
    };
    [
        store.write_status(&group, &group.status).await.unwrap_err(),
        store.write_annotations(&group, &annotations).await.unwrap_err(),
        store.write_sites(&group.key, &group.uid, &sites).await.unwrap_err(),
    ]
}

/// Neither writes nor reads are retried after a transient server error, and each write sends its timeout to the server.
/// spec: PF-DUR-02
#[tokio::test]
async fn error_responses_are_not_retried() {
    for (status, ambiguous) in [
        ("503 Service Unavailable", true),
        ("504 Gateway Timeout", true),
        ("500 Internal Server Error", true),
        ("429 Too Many Requests", false),
    ] {
        let behaviour: &'static [Behaviour] = Box::leak(Box::new([Behaviour::Respond(status)]));
        let server = Server::start(behaviour).await;
        for error in writes(&server.store).await {
            assert_eq!(
                matches!(error, StoreError::Ambiguous { .. }),
                ambiguous,
                "{status}: {error:?}"
            );
        }
        server.store.get(&group().key).await.unwrap_err();
        let requests = server.requests.lock().await;
        assert_eq!(requests.len(), 4, "{status}: {requests:?}");
        let path = "/apis/shipstream.io/v1alpha1/namespaces/default/mysqlfailovergroups/orders";
        let expected = [
            format!("PUT {path}/status?"),
            format!("PATCH {path}?"),
            format!("PATCH {path}/status?"),
            format!("GET {path}"),
        ];
        for (request, start) in requests.iter().zip(&expected) {
            assert!(request.starts_with(start), "{request}");
            assert_eq!(
                request.contains("timeout=1000ms"),
                !request.starts_with("GET"),
                "{request}"
            );
            assert!(!request.contains("resourceVersion"), "{request}");
        }
    }
}

/// A write that reached the server is not resent when its connection, new or reused, closes or stops responding.
/// spec: PF-DUR-02; report: B60
#[tokio::test]
async fn lost_replies_are_not_retried() {
    let lost: [&'static [Behaviour]; 4] = [
        &[Behaviour::Close],
        &[Behaviour::Hang],
        &[Behaviour::Respond("403 Forbidden"), Behaviour::Close],
        &[Behaviour::Respond("403 Forbidden"), Behaviour::Hang],
    ];
    for (case, behaviour) in lost.into_iter().enumerate() {
        let server = Server::start(behaviour).await;
        let errors = writes(&server.store).await;
        let ambiguous = errors
            .iter()
            .filter(|error| matches!(error, StoreError::Ambiguous { .. }))
            .count();
        assert_eq!(ambiguous, 4 - behaviour.len(), "case {case}: {errors:?}");
        assert_eq!(server.requests.lock().await.len(), 3, "case {case}");
    }
}
