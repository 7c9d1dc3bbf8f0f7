//! A connection whose server cannot stop this process. `mysql_async` panics on some malformed packets, such as an invalid
//! RSA key, so every call into it is contained.

use std::pin::pin;
use std::time::Duration;

use bloodraven_ports::contain_panic;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, Result};

use crate::rows::ResultSets;

/// How long a connection may take to close in an orderly way.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// An open connection. It is empty only while it is being closed.
#[derive(Debug)]
pub(crate) struct Connection(Option<Conn>);

impl Connection {
    /// Connects and authenticates.
    pub(crate) async fn open(options: OptsBuilder) -> Result<Self> {
        Ok(Self(Some(contain(Conn::new(options)).await?)))
    }

    /// Executes one or more statements in a single round trip.
    pub(crate) async fn query(&mut self, text: &str) -> Result<ResultSets> {
        contain(pin!(query(self.get()?, text))).await
    }

    /// The library's connection. Each call must go through [`contain`].
    pub(crate) fn get(&mut self) -> Result<&mut Conn> {
        Ok(self.0.as_mut().ok_or(DriverError::ConnectionClosed)?)
    }

    /// The library's connection, whose panics are not contained.
    pub(crate) fn into_inner(mut self) -> Result<Conn> {
        Ok(self.0.take().ok_or(DriverError::ConnectionClosed)?)
    }

    /// Closes the connection, which dropping it does in the background.
    pub(crate) async fn close(mut self) {
        disconnect(self.0.take()).await;
    }
}

/// The library's own cleanup would read an unfinished response in a task that is not contained.
impl Drop for Connection {
    fn drop(&mut self) {
        if let (Some(_), Ok(runtime)) = (&self.0, tokio::runtime::Handle::try_current()) {
            runtime.spawn(disconnect(self.0.take()));
        }
    }
}

async fn disconnect(connection: Option<Conn>) {
    if let Some(connection) = connection {
        // The session ends with its socket, even if this fails.
        drop(tokio::time::timeout(CLOSE_TIMEOUT, contain(Box::pin(connection.disconnect()))).await);
    }
}

pub(crate) async fn contain<T>(call: impl Future<Output = Result<T>> + Unpin) -> Result<T> {
    contain_panic(call)
        .await
        .map_err(|panic| Error::from(std::io::Error::other(panic)))?
}

/// Executes one or more statements in a single round trip.
pub(crate) async fn query(connection: &mut Conn, text: &str) -> Result<ResultSets> {
    let mut result = connection.query_iter(text).await?;
    let mut answer = ResultSets::new();
    loop {
        answer.push(result.collect().await?);
        if result.is_empty() {
            // The client library defers the error of a later statement to the next query on the connection. Draining
            // the result returns that error to this caller instead.
            result.drop_result().await?;
            return Ok(answer);
        }
    }
}
