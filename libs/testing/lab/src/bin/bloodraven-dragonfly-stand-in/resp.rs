//! The subset of RESP2 that the tests need.

use std::io::{Error, ErrorKind};
use std::str::FromStr;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

pub(crate) const SYNTAX_ERROR: &str = "ERR syntax error";
pub(crate) const NOT_INTEGER: &str = "ERR value is not an integer or out of range";

/// The maximum size of a request argument. The failover tests need far less.
const MAX_ARGUMENT_BYTES: usize = 64 * 1024 * 1024;

/// A request, or a message between a master and a replica.
pub(crate) type Parts = Vec<Vec<u8>>;

/// Both directions of a socket.
pub(crate) struct Connection {
    pub(crate) reader: BufReader<OwnedReadHalf>,
    pub(crate) writer: OwnedWriteHalf,
}

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Nil,
    Array(Vec<Reply>),
    /// Several replies to one request.
    Sequence(Vec<Reply>),
}

impl Connection {
    pub(crate) fn new(stream: TcpStream) -> std::io::Result<Self> {
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let reader = BufReader::new(reader);
        Ok(Self { reader, writer })
    }

    pub(crate) async fn read(&mut self) -> std::io::Result<Option<Parts>> {
        read_request(&mut self.reader).await
    }

    pub(crate) async fn write(&mut self, parts: &[Vec<u8>]) -> std::io::Result<()> {
        write_parts(&mut self.writer, parts).await
    }
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Simple("OK".to_owned())
    }

    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into())
    }

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Bulk(text.into().into_bytes())
    }

    pub(crate) fn texts(texts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::Array(texts.into_iter().map(Self::text).collect())
    }

    pub(crate) fn count(number: impl TryInto<i64>) -> Self {
        Self::Integer(number.try_into().unwrap_or(i64::MAX))
    }

    pub(crate) fn unknown_subcommand(command: &str, subcommand: &str) -> Self {
        Self::Error(format!(
            "ERR Unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
        ))
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Simple(text) => out.extend(format!("+{text}\r\n").bytes()),
            Self::Error(text) => out.extend(format!("-{text}\r\n").bytes()),
            Self::Integer(number) => out.extend(format!(":{number}\r\n").bytes()),
            Self::Bulk(bytes) => {
                out.extend(format!("${}\r\n", bytes.len()).bytes());
                out.extend(bytes);
                out.extend(b"\r\n");
            }
            Self::Nil => out.extend(b"$-1\r\n"),
            Self::Array(items) => {
                out.extend(format!("*{}\r\n", items.len()).bytes());
                items.iter().for_each(|item| item.encode(out));
            }
            Self::Sequence(replies) => replies.iter().for_each(|reply| reply.encode(out)),
        }
    }
}

/// Reads one request: an array of bulk strings, or an inline command. Returns `None` at the end of the stream.
pub(crate) async fn read_request(read: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<Option<Parts>> {
    let Some(line) = read_line(read).await? else {
        return Ok(None);
    };
    let Some(count) = line.strip_prefix('*') else {
        return Ok(Some(
            line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect(),
        ));
    };
    let count: usize = count.parse().map_err(|_| invalid("number of parts"))?;
    let mut parts = Vec::new();
    for _ in 0..count {
        let header = read_line(read).await?.ok_or_else(|| invalid("end of a request"))?;
        let length: usize = header
            .strip_prefix('$')
            .and_then(|length| length.parse().ok())
            .filter(|length| *length <= MAX_ARGUMENT_BYTES)
            .ok_or_else(|| invalid("length of a part"))?;
        let mut part = vec![0; length + 2];
        read.read_exact(&mut part).await?;
        part.truncate(length);
        parts.push(part);
    }
    Ok(Some(parts))
}

async fn read_line(read: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<Option<String>> {
    let mut line = String::new();
    if read.read_line(&mut line).await? == 0 {
        return Ok(None);
    }
    Ok(Some(line.trim_end().to_owned()))
}

/// Sends a replication message as an array of bulk strings.
pub(crate) async fn write_parts(write: &mut (impl AsyncWrite + Unpin), parts: &[Vec<u8>]) -> std::io::Result<()> {
    let items = parts.iter().cloned().map(Reply::Bulk).collect();
    write.write_all(&Reply::Array(items).to_bytes()).await
}

/// An argument as text.
pub(crate) fn text(part: &[u8]) -> String {
    String::from_utf8_lossy(part).into_owned()
}

/// An argument as a case-insensitive keyword.
pub(crate) fn upper(part: &[u8]) -> String {
    text(part).to_ascii_uppercase()
}

pub(crate) fn parse<T: FromStr>(part: &[u8]) -> Option<T> {
    str::from_utf8(part).ok()?.parse().ok()
}

pub(crate) fn message<const N: usize>(words: [&str; N]) -> Parts {
    words.map(|word| word.as_bytes().to_vec()).into()
}

fn invalid(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("cannot read the {what}"))
}
