//! The fault proxies in front of small test servers: what the client sees, and what the server has executed by then.
#![expect(clippy::unwrap_used, reason = "helpers of tests may panic as tests may")]

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bloodraven_lab::{Direction, FaultNetwork, HttpFault, HttpFaultProxy, HttpRule, LinkFault, LinkRule, Wait};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kube::{Client, Config};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Timeout for requests that get no response.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A server that records each request and echoes it.
#[derive(Clone, Default)]
struct RecordingServer(Arc<Mutex<Vec<String>>>);

impl RecordingServer {
    async fn serve(&self) -> Config {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let notes = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let notes = notes.clone();
                let service = service_fn(move |request| notes.clone().record_request(request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        Config::new(url.parse().unwrap())
    }

    async fn record_request(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let credential = head
            .headers
            .get("authorization")
            .map_or("-", |value| value.to_str().unwrap());
        let line = format!(
            "{} {} {credential} {}",
            head.method,
            head.uri,
            String::from_utf8_lossy(&body)
        );
        self.0.lock().unwrap().push(line.clone());
        Ok(Response::new(Full::from(line)))
    }

    fn request_count(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    async fn await_requests(&self, wanted: usize) {
        let wait = Wait::new(format!("{wanted} requests"), WAIT_TIMEOUT).every(Duration::from_millis(5));
        while self.request_count() != wanted {
            wait.retry_after(self.request_count()).await.unwrap();
        }
    }
}

struct Fixture {
    notes: RecordingServer,
    proxy: HttpFaultProxy,
    client: Client,
}

impl Fixture {
    async fn start() -> Self {
        let notes = RecordingServer::default();
        let proxy = HttpFaultProxy::start(&notes.serve().await).await.unwrap();
        let mut config = Config::new(proxy.url("writer").parse().unwrap());
        config.auth_info.token = Some("t0ken".to_owned().into());
        config.default_retry = false;
        let client = Client::try_from(config).unwrap();
        Self { notes, proxy, client }
    }

    /// Sends a PUT request. Returns `None` if no response arrives within `limit`.
    async fn put(&self, limit: Duration) -> Option<Result<String, kube::Error>> {
        let request = Request::put("/groups/orders/status?x=1")
            .body(b"phase".to_vec())
            .unwrap();
        tokio::time::timeout(limit, self.client.request_text(request))
            .await
            .ok()
    }
}

/// Without a rule a request passes unchanged, and each kind of rule has its documented effect on the client and on the
/// server, even after the client has timed out.
#[tokio::test]
async fn each_rule_has_its_documented_effect() {
    let fixture = Fixture::start().await;
    let response = fixture.put(WAIT_TIMEOUT).await.unwrap().unwrap();
    assert_eq!(response, "PUT /groups/orders/status?x=1 Bearer t0ken phase");

    let own = |fault| {
        fixture
            .proxy
            .rule(HttpRule::new(fault).from("writer").method("PUT").body("phase").times(1))
    };
    let mut rule = own(HttpFault::CutRequest);
    assert!(fixture.put(WAIT_TIMEOUT).await.unwrap().is_err());
    rule.wait_for_hits(1, WAIT_TIMEOUT).await.unwrap();
    assert!(rule.wait_for_hits(2, Duration::from_millis(10)).await.is_err());
    assert_eq!(fixture.notes.request_count(), 1, "a cut request does not arrive");

    let rule = own(HttpFault::CutReply);
    assert!(fixture.put(WAIT_TIMEOUT).await.unwrap().is_err());
    assert_eq!(
        (fixture.notes.request_count(), rule.hits()),
        (2, 1),
        "only the reply is cut"
    );

    let _rule = own(HttpFault::DropRequest);
    assert!(fixture.put(SHORT_TIMEOUT).await.is_none());
    assert_eq!(fixture.notes.request_count(), 2);

    let _rule = own(HttpFault::DropReply);
    assert!(fixture.put(SHORT_TIMEOUT).await.is_none());
    fixture.notes.await_requests(3).await;

    let _rule = own(HttpFault::LateCommit(SHORT_TIMEOUT));
    assert!(fixture.put(WAIT_TIMEOUT).await.unwrap().is_err());
    assert_eq!(
        fixture.notes.request_count(),
        3,
        "the write commits after the client has checked"
    );
    fixture.notes.await_requests(4).await;

    let _rule = own(HttpFault::Delay(2 * SHORT_TIMEOUT));
    assert!(fixture.put(SHORT_TIMEOUT).await.is_none());
    assert_eq!(fixture.notes.request_count(), 4);
    fixture.notes.await_requests(5).await;

    let _rule = own(HttpFault::LateReply(SHORT_TIMEOUT / 3));
    let started = Instant::now();
    assert!(fixture.put(WAIT_TIMEOUT).await.unwrap().is_ok());
    assert!(started.elapsed() >= SHORT_TIMEOUT / 3);

    let _rule = own(HttpFault::Respond(422));
    let Some(Err(kube::Error::Api(status))) = fixture.put(WAIT_TIMEOUT).await else {
        panic!("expected a refusal")
    };
    assert_eq!((status.code, status.reason.as_str()), (422, "Invalid"));
    assert_eq!(fixture.notes.request_count(), 6);
    assert!(
        fixture.put(WAIT_TIMEOUT).await.unwrap().is_ok(),
        "every rule is used up"
    );
}

/// Starts an echo server.
async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut into) = stream.split();
                tokio::io::copy(&mut from, &mut into).await
            });
        }
    });
    address
}

/// Sends `text` and returns the echo, or `None` if none arrives within `limit`.
async fn read_echo(stream: &mut TcpStream, text: &str, limit: Duration) -> Option<std::io::Result<String>> {
    let mut answer = vec![0; text.len()];
    let exchange = async {
        stream.write_all(text.as_bytes()).await?;
        stream.read_exact(&mut answer).await?;
        Ok(String::from_utf8(answer).unwrap())
    };
    tokio::time::timeout(limit, exchange).await.ok()
}

/// A black hole in either direction withholds bytes until it is healed, and loses none.
#[tokio::test]
async fn withheld_bytes_arrive_later() {
    let network = FaultNetwork::default();
    let relay = network.relay("echo", echo().await).await.unwrap();
    let mut stream = TcpStream::connect(relay).await.unwrap();
    assert_eq!(
        read_echo(&mut stream, "one", WAIT_TIMEOUT).await.unwrap().unwrap(),
        "one"
    );

    for direction in [Direction::ToServer, Direction::ToClient] {
        let black_hole = network.apply([LinkRule::everywhere(LinkFault::BlackHole(direction))]);
        assert!(
            read_echo(&mut stream, "three", SHORT_TIMEOUT).await.is_none(),
            "{direction:?}"
        );
        drop(black_hole);
        let mut late = [0; 5];
        tokio::time::timeout(WAIT_TIMEOUT, stream.read_exact(&mut late))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(&late, b"three", "what was withheld arrives");
    }
}
