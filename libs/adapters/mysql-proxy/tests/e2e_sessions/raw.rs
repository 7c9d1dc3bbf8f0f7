//! A client that sends bytes, for the commands and capabilities that `mysql_async` does not use. It shares no code with
//! the proxy.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(crate) const COMPRESS: u32 = 1 << 5;
pub(crate) const LOCAL_FILES: u32 = 1 << 7;
pub(crate) const DEPRECATE_EOF: u32 = 1 << 24;
/// Protocol 4.1 with a schema, transactions, multiple statements and results, and authentication plugins.
const CAPABILITIES: u32 = 0x000f_a208;

pub(crate) struct Raw(pub(crate) TcpStream);

impl Raw {
    /// Logs in to an account without a password.
    pub(crate) async fn connect(address: SocketAddr, capabilities: u32) -> Self {
        let mut client = Self::send_login(address, capabilities).await;
        assert_eq!(client.read().await[1], 0);
        client
    }

    pub(crate) async fn send_login(address: SocketAddr, capabilities: u32) -> Self {
        Self::send_login_as(address, capabilities, "raw", "app").await
    }

    pub(crate) async fn send_login_as(address: SocketAddr, capabilities: u32, user: &str, schema: &str) -> Self {
        let mut client = Self(TcpStream::connect(address).await.unwrap());
        client.0.set_nodelay(true).unwrap();
        client.read().await;
        let flags = (CAPABILITIES | capabilities).to_le_bytes();
        client
            .write(
                1,
                &[
                    &flags[..],
                    &[0, 0, 0, 1, 45],
                    &[0; 23],
                    format!("{user}\0\0{schema}\0caching_sha2_password\0").as_bytes(),
                ]
                .concat(),
            )
            .await;
        client
    }

    pub(crate) async fn write(&mut self, sequence: u8, packet: &[u8]) {
        self.try_write(sequence, packet).await.unwrap();
    }

    pub(crate) async fn try_write(&mut self, sequence: u8, packet: &[u8]) -> std::io::Result<()> {
        self.0
            .write_all(&[&packet.len().to_le_bytes()[..3], &[sequence], packet].concat())
            .await
    }

    /// A frame's sequence number, followed by its payload.
    pub(crate) async fn read(&mut self) -> Vec<u8> {
        self.try_read().await.unwrap()
    }

    pub(crate) async fn try_read(&mut self) -> std::io::Result<Vec<u8>> {
        let mut length = [0; size_of::<usize>()];
        self.0.read_exact(&mut length[..3]).await?;
        let mut frame = vec![0; usize::from_le_bytes(length) + 1];
        self.0.read_exact(&mut frame).await?;
        Ok(frame)
    }

    pub(crate) async fn wait_until_closed(&mut self) {
        let closed = async { while self.try_read().await.is_ok() {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), closed)
            .await
            .unwrap();
    }

    /// The frames of a command's response. A pipelined `COM_STATISTICS` marks its end.
    pub(crate) async fn call(&mut self, command: &[u8]) -> Vec<Vec<u8>> {
        self.write(0, command).await;
        self.write(0, b"\x09").await;
        let mut frames = Vec::new();
        loop {
            match self.read().await {
                frame if frame.starts_with(b"\x01Uptime") => return frames,
                frame => frames.push(frame),
            }
        }
    }

    pub(crate) async fn server_id(&mut self) -> u64 {
        let frames = self.call(b"\x03SELECT CONNECTION_ID()").await;
        String::from_utf8_lossy(&frames[frames.len() - 2][2..]).parse().unwrap()
    }
}
