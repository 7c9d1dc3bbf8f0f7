//! A relay in front of a server's admin port that holds one chosen statement. A test can then kill the sender while the
//! statement is in flight: before the server receives it, or after it has executed but before the sender has the
//! response.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_lab::TimedOut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::error::StackError;

/// Size of the read buffer. Statements fit in one read; larger payloads are results, which are only forwarded.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Time allowed for a client's disconnect to be detected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(50);
/// Time allowed for the expected statement to arrive. It includes the admission of a run, which waits for a busy machine.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The point at which a statement is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldPoint {
    /// The statement is reported but not held, so the test continues while the server executes it.
    Nowhere,
    /// Before the server receives the statement. If the sender dies meanwhile, the statement is never executed.
    Before,
    /// After the server has executed the statement. If the sender dies meanwhile, it never sees the response.
    After,
}

/// A relay in front of one server.
#[derive(Debug)]
pub struct Gate {
    address: SocketAddr,
    rule: Arc<Mutex<Option<Rule>>>,
    task: JoinHandle<()>,
}

/// An expected statement. Once it arrives, it is held until this value is dropped.
#[derive(Debug)]
pub struct HeldStatement {
    text: &'static str,
    reached: oneshot::Receiver<()>,
    _release: oneshot::Sender<()>,
}

#[derive(Debug)]
struct Rule {
    text: &'static str,
    stop: HoldPoint,
    reached: oneshot::Sender<()>,
    release: oneshot::Receiver<()>,
}

impl Gate {
    /// Starts a relay to `server`, which does not have to be running yet.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn open(server: SocketAddr) -> std::io::Result<Self> {
        let listener = TcpListener::bind((server.ip(), 0)).await?;
        let address = listener.local_addr()?;
        let rule: Arc<Mutex<Option<Rule>>> = Arc::default();
        let rules = Arc::clone(&rule);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let rules = Arc::clone(&rules);
                // Connection errors are left for the client to detect.
                tokio::spawn(async move { relay(client, server, &rules).await.ok() });
            }
        });
        Ok(Self { address, rule, task })
    }

    /// The address that clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Holds the next statement that contains `text`, on any connection. Replaces any earlier rule.
    #[must_use]
    pub fn hold_next(&self, text: &'static str, stop: HoldPoint) -> HeldStatement {
        let (reached_sender, reached) = oneshot::channel();
        let (release, released) = oneshot::channel();
        let rule = Rule {
            text,
            stop,
            reached: reached_sender,
            release: released,
        };
        *self.rule.lock().unwrap_or_else(PoisonError::into_inner) = Some(rule);
        HeldStatement {
            text,
            reached,
            _release: release,
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HeldStatement {
    /// Waits until the statement reaches the gate.
    ///
    /// # Errors
    /// If the statement does not arrive in time, or another rule has replaced this one.
    pub async fn wait_until_reached(&mut self) -> Result<(), StackError> {
        let last = match tokio::time::timeout(STATEMENT_TIMEOUT, &mut self.reached).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(_)) => "the rule was replaced",
            Err(_) => "no matching statement arrived",
        };
        Err(StackError::from(TimedOut {
            what: format!("a statement with {:?}", self.text),
            waited: STATEMENT_TIMEOUT,
            last: Some(last.to_owned()),
        }))
    }
}

impl Rule {
    /// Reports the statement's arrival and waits for its release. Returns `false` if the client has disconnected.
    async fn hold(self, client: &TcpStream) -> bool {
        let _ = self.reached.send(());
        tokio::select! {
            biased;
            () = wait_for_disconnect(client) => false,
            // A client killed just before the release counts as disconnected, even if that is detected slightly later.
            _ = self.release => tokio::time::timeout(DISCONNECT_TIMEOUT, wait_for_disconnect(client)).await.is_err(),
        }
    }
}

/// Takes the rule if `bytes` contain its text and the test is still waiting for it.
fn take(rules: &Mutex<Option<Rule>>, bytes: &[u8]) -> Option<Rule> {
    let mut rule = rules.lock().unwrap_or_else(PoisonError::into_inner);
    rule.take_if(|rule| {
        let text = rule.text.as_bytes();
        !rule.reached.is_closed() && bytes.windows(text.len()).any(|window| window == text)
    })
}

/// Completes when the client disconnects or dies. A client that is waiting for a response sends no other data.
async fn wait_for_disconnect(client: &TcpStream) {
    let mut one = [0; 1];
    if let Ok(1) = client.peek(&mut one).await {
        std::future::pending::<()>().await;
    }
}

async fn relay(mut client: TcpStream, server: SocketAddr, rules: &Mutex<Option<Rule>>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut answer) = (vec![0; READ_BUFFER_BYTES], vec![0; READ_BUFFER_BYTES]);
    let mut stopped: Option<Rule> = None;
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let bytes = request.get(..read?).unwrap_or_default();
                if bytes.is_empty() {
                    return Ok(());
                }
                if let Some(rule) = take(rules, bytes) {
                    match rule.stop {
                        HoldPoint::Nowhere => drop(rule.reached.send(())),
                        HoldPoint::Before => {
                            if !rule.hold(&client).await {
                                return Ok(());
                            }
                        }
                        HoldPoint::After => stopped = Some(rule),
                    }
                }
                server.write_all(bytes).await?;
            }
            read = server.read(&mut answer) => {
                let bytes = answer.get(..read?).unwrap_or_default();
                if bytes.is_empty() {
                    return Ok(());
                }
                if let Some(rule) = stopped.take()
                    && !rule.hold(&client).await
                {
                    return Ok(());
                }
                client.write_all(bytes).await?;
            }
        }
    }
}
