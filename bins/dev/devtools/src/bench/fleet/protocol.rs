//! The server side of the MySQL text protocol, as far as the controllers use it.

use std::io;
use std::sync::Arc;

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::group::{MYSQL_PORT, SITES, SimulatedGroup};
use super::statements::{ResultSet, Session, VERSION};

const COM_QUERY: u8 = 3;
/// Long passwords and flags, protocol 4.1, transactions, secure connection, multiple statements and results, plugin
/// authentication, and no EOF packets.
const CAPABILITIES: u32 = 0x0001 | 0x0004 | 0x0200 | 0x2000 | 0x8000 | 0x1_0000 | 0x2_0000 | 0x8_0000 | 0x100_0000;
const STATUS_AUTOCOMMIT: u8 = 2;
const STATUS_MORE_RESULTS: u8 = 8;
/// The fixed part of a column definition: utf8mb4, 1,024 bytes, `VAR_STRING`.
const TEXT_COLUMN: [u8; 13] = [0x0c, 255, 0, 0, 4, 0, 0, 0xfd, 0, 0, 0, 0, 0];

/// Starts the group's servers.
pub(super) async fn spawn_servers(tasks: &mut JoinSet<()>, group: &Arc<SimulatedGroup>) -> anyhow::Result<()> {
    for site in 0..SITES.len() {
        let address = (group.host(site), MYSQL_PORT);
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("listening on {address:?}; is another benchmark running?"))?;
        let group = Arc::clone(group);
        tasks.spawn(async move {
            for id in 1..u32::MAX {
                if let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(serve(stream, Session::new(Arc::clone(&group), site, id)));
                }
            }
        });
    }
    Ok(())
}

/// Serves one connection until the client closes it.
async fn serve(stream: TcpStream, session: Session) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::with_capacity(1024, stream);
    let mut reply = Reply::greeting(session.id);
    let mut is_logged_in = false;
    while !session.is_isolated() {
        stream.write_all(&reply.bytes).await?;
        let [a, b, c, sequence] = stream.read_u32().await?.to_be_bytes();
        let mut request = vec![0; u32::from_le_bytes([a, b, c, 0]) as usize];
        stream.read_exact(&mut request).await?;
        reply = Reply::after(sequence);
        match request.split_first() {
            _ if !std::mem::replace(&mut is_logged_in, true) => reply.ok(0, false),
            _ if session.is_isolated() => {}
            Some((&COM_QUERY, text)) => reply.execute(&session, &String::from_utf8_lossy(text)),
            _ => return Ok(()),
        }
    }
    tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// The packets that answer one request.
struct Reply {
    bytes: Vec<u8>,
    sequence: u8,
}

impl Reply {
    const fn after(sequence: u8) -> Self {
        Self {
            bytes: Vec::new(),
            sequence: sequence.wrapping_add(1),
        }
    }

    fn greeting(connection_id: u32) -> Self {
        let [low_0, low_1, high_0, high_1] = CAPABILITIES.to_le_bytes();
        let mut reply = Self::after(u8::MAX);
        reply.packet(|bytes| {
            bytes.push(10);
            bytes.extend(VERSION.bytes().chain([0]).chain(connection_id.to_le_bytes()));
            bytes.extend(b"scramble\0");
            bytes.extend([low_0, low_1, 255, STATUS_AUTOCOMMIT, 0, high_0, high_1, 21]);
            bytes.extend([0; 10]);
            bytes.extend(b"rest-of-salt\0mysql_native_password\0");
        });
        reply
    }

    fn execute(&mut self, session: &Session, text: &str) {
        let mut statements = text.split("; ").peekable();
        while let Some(statement) = statements.next() {
            let has_more = statements.peek().is_some();
            match session.execute(statement) {
                Some(result) if result.columns.is_empty() => self.ok(0, has_more),
                Some(result) => self.result_set(&result, has_more),
                // ER_NOT_SUPPORTED_YET.
                None => return self.packet(|bytes| bytes.extend(b"\xff\xd3\x04#42000not simulated")),
            }
        }
    }

    fn result_set(&mut self, result: &ResultSet, has_more: bool) {
        self.packet(|bytes| put_length(bytes, result.columns.len()));
        for name in &result.columns {
            self.packet(|bytes| {
                ["def", "", "", "", name, ""]
                    .iter()
                    .for_each(|text| put_text(bytes, text));
                bytes.extend(TEXT_COLUMN);
            });
        }
        for row in &result.rows {
            self.packet(|bytes| {
                for value in row {
                    match value {
                        Some(text) => put_text(bytes, text),
                        None => bytes.push(0xfb),
                    }
                }
            });
        }
        self.ok(0xfe, has_more);
    }

    fn ok(&mut self, header: u8, has_more: bool) {
        let status = STATUS_AUTOCOMMIT | if has_more { STATUS_MORE_RESULTS } else { 0 };
        self.packet(|bytes| bytes.extend([header, 0, 0, status, 0, 0, 0]));
    }

    fn packet(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.bytes.extend([0, 0, 0, self.sequence]);
        write(&mut self.bytes);
        let [a, b, c, ..] = (self.bytes.len() - start - 4).to_le_bytes();
        self.bytes
            .iter_mut()
            .skip(start)
            .zip([a, b, c])
            .for_each(|(byte, length)| *byte = length);
        self.sequence = self.sequence.wrapping_add(1);
    }
}

/// No simulated value reaches 64 KiB.
fn put_length(bytes: &mut Vec<u8>, length: usize) {
    match length.to_le_bytes() {
        [short, ..] if length < 0xfb => bytes.push(short),
        [low, high, ..] => bytes.extend([0xfc, low, high]),
    }
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_length(bytes, text.len());
    bytes.extend(text.as_bytes());
}
