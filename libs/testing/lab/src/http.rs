//! A minimal HTTP client for monitoring endpoints and etcd.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Time allowed for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for a request that is not repeated.
const POST_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a GET request and returns the status code and body, or `None` if there is no valid response in time.
pub async fn get(address: SocketAddr, path: &str) -> Option<(u16, String)> {
    get_within(REQUEST_TIMEOUT, address, path).await
}

/// Like [`get`], for a request that takes longer.
pub async fn get_within(timeout: Duration, address: SocketAddr, path: &str) -> Option<(u16, String)> {
    send(timeout, address, &format!("GET {path}"), "", "").await
}

/// Like [`get`], for a POST request.
pub(crate) async fn post(address: SocketAddr, path: &str, body: &str) -> Option<(u16, String)> {
    send(POST_TIMEOUT, address, &format!("POST {path}"), "", body).await
}

/// Sends any request, such as `GET /`. Each of the further `headers` ends with a line break.
pub async fn send(
    timeout: Duration,
    address: SocketAddr,
    target: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, String)> {
    // With HTTP/1.0 the response is not chunked and ends when the connection closes.
    let length = body.len();
    let request = format!("{target} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    tokio::time::timeout(timeout, exchange(address, &request))
        .await
        .ok()?
        .ok()
        .as_deref()
        .and_then(parse)
}

async fn exchange(address: SocketAddr, request: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn parse(response: &str) -> Option<(u16, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split_whitespace().nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}

#[cfg(test)]
mod tests {
    /// A response is split into status and body. A truncated response yields `None`.
    #[test]
    fn answers_are_parsed() {
        assert_eq!(
            super::parse("HTTP/1.0 200 OK\r\nA: b\r\n\r\n{}"),
            Some((200, "{}".to_owned()))
        );
        assert_eq!(super::parse("HTTP/1.0 200 OK"), None);
    }
}
