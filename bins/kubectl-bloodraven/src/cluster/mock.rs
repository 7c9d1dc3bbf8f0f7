//! A mock API server for tests that returns canned responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::{Client, Config};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::api::ApiServer;

/// Responses keyed by method and path, such as `GET /api/v1/…`.
type Responses = BTreeMap<String, Value>;

/// Starts a mock server and returns a client for it. Any other request gets a 404.
pub(crate) async fn api_server(answers: Vec<(&str, Value)>) -> ApiServer {
    let answers = answers.into_iter().map(|(asked, answer)| (asked.to_owned(), answer));
    let answers: Arc<Responses> = Arc::new(answers.collect());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(serve(connection, Arc::clone(&answers)));
        }
    });
    let config = Config::new(format!("http://{address}").parse().unwrap());
    ApiServer::new(Client::try_from(config).unwrap(), "default".to_owned())
}

/// An API server error response with this status code.
pub(crate) fn error_response(code: u16) -> Value {
    let reason = if code == 403 { "Forbidden" } else { "NotFound" };
    json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "refused", "reason": reason, "code": code })
}

/// Serves one request and closes the connection.
async fn serve(mut connection: TcpStream, answers: Arc<Responses>) {
    let asked = read_request(&mut connection).await.unwrap();
    let answer = answers.get(&asked).cloned().unwrap_or_else(|| error_response(404));
    let code = answer.get("code").and_then(Value::as_u64).unwrap_or(200);
    let body = answer.to_string();
    let head = format!(
        "HTTP/1.1 {code} told\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    connection.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
}

/// Reads a whole request and returns its method and path.
async fn read_request(connection: &mut TcpStream) -> std::io::Result<String> {
    let mut reader = BufReader::new(connection);
    let (mut first, mut length) = (String::new(), 0_usize);
    reader.read_line(&mut first).await?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).await?;
        match line.trim().split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = value.trim().parse().unwrap()
            }
            Some(_) => {}
            None => break,
        }
    }
    reader.read_exact(&mut vec![0_u8; length]).await?;
    let mut words = first.split([' ', '?']);
    Ok(format!(
        "{} {}",
        words.next().unwrap_or_default(),
        words.next().unwrap_or_default()
    ))
}
