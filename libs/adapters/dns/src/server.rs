//! Exchanges single messages with a name server.

use std::time::Duration;

use bloodraven_types::Timestamp;
use bloodraven_types::group::DnsUpdateSpec;
use domain::base::Message;
use domain::base::iana::Rcode;
use domain::base::wire::ParseError;
use domain::rdata::tsig::Time48;
use domain::tsig::{ClientTransaction, Key, ValidationError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::Problem;
use crate::messages::Request;

/// Timeout for one exchange, including the time to connect.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct NameServer<'a> {
    host: &'a str,
    port: u16,
}

impl<'a> NameServer<'a> {
    pub(crate) fn of(spec: &'a DnsUpdateSpec) -> Self {
        Self {
            host: &spec.server,
            port: spec.port,
        }
    }

    /// Returns `host:port`, for error messages.
    pub(crate) fn name(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Sends a message and returns the response, regardless of its response code.
    pub(crate) async fn send(&self, message: Request) -> Result<Message<Vec<u8>>, Problem> {
        let answer = self.exchange(message.finish().as_stream_slice()).await?;
        Message::from_octets(answer).map_err(|_| self.unreadable(ParseError::ShortInput))
    }

    /// Signs and sends a message, and returns the response code. Success is trusted only if the response is signed.
    pub(crate) async fn send_signed(&self, mut message: Request, key: &Key, now: Timestamp) -> Result<Rcode, Problem> {
        let seconds = u32::try_from(now.inner().as_second()).unwrap_or_default();
        let now = Time48::from_u64(seconds.into());
        let transaction = ClientTransaction::request(key, &mut message, now)?;
        let mut answer = self.send(message).await?;
        let code = answer.header().rcode();
        match transaction.answer(&mut answer, now) {
            Ok(()) => Ok(code),
            // A server that rejects a request may not sign the rejection.
            Err(ValidationError::ServerUnsigned) if code != Rcode::NOERROR => Ok(code),
            Err(source) => Err(Problem::Signature {
                server: self.name(),
                key: key.name().to_string(),
                what: explain_tsig_error(&source),
                source,
            }),
        }
    }

    pub(crate) fn unreadable(&self, source: ParseError) -> Problem {
        Problem::Unreadable {
            server: self.name(),
            source,
        }
    }

    /// Opens a new connection for each message, because servers may close idle connections at any time.
    async fn exchange(&self, message: &[u8]) -> Result<Vec<u8>, Problem> {
        let exchange = async {
            let mut stream = TcpStream::connect((self.host, self.port)).await?;
            stream.write_all(message).await?;
            let length = stream.read_u16().await?;
            let mut answer = vec![0; usize::from(length)];
            stream.read_exact(&mut answer).await?;
            Ok::<Vec<u8>, std::io::Error>(answer)
        };
        match tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(source)) => Err(Problem::Unreachable {
                server: self.name(),
                source,
            }),
            Err(_elapsed) => Err(Problem::TimedOut {
                server: self.name(),
                after: EXCHANGE_TIMEOUT,
            }),
        }
    }
}

/// Explains a TSIG error, with its name in RFC 8945 and the settings to check.
const fn explain_tsig_error(error: &ValidationError) -> &'static str {
    match error {
        ValidationError::ServerBadKey => "the server does not know the key (BADKEY); compare keyName and algorithm",
        ValidationError::ServerBadSig => "the server has a different secret for the key (BADSIG)",
        ValidationError::ServerBadTime { .. } => {
            "the clocks of the server and the controller differ by minutes (BADTIME)"
        }
        ValidationError::ServerUnsigned => "the response is not signed with the key",
        ValidationError::BadAlg
        | ValidationError::BadOther
        | ValidationError::BadSig
        | ValidationError::BadTrunc
        | ValidationError::BadKey
        | ValidationError::BadTime
        | ValidationError::FormErr
        | ValidationError::TooManyUnsigned => "the signature of the response is invalid",
    }
}
