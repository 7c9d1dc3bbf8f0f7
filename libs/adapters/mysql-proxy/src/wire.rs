//! A buffered connection that carries MySQL frames, with or without TLS.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::frame::{self, HEADER_BYTES, MAX_PAYLOAD};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zeroize::Zeroize as _;

use crate::error::Error;

/// The initial size of the input buffer, which doubles whenever a read fills it.
const MIN_BUFFER_BYTES: usize = 2048;
/// Only a larger frame grows a buffer beyond this size, and only until its command is complete.
const MAX_BUFFER_BYTES: usize = 32 * 1024;
/// A larger frame is streamed or counts towards the [budget](crate::budget), and bypasses the buffers.
const LARGE_FRAME_BYTES: usize = 64 * 1024;
/// How long a client may stall in the middle of a large packet, like `net_read_timeout`.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Without keepalive probes, the session of a vanished client would keep its locks until `wait_timeout`.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10));

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

pub(crate) struct Wire {
    stream: Box<dyn Stream>,
    input: Vec<u8>,
    /// How much of `input` has been returned already.
    consumed: usize,
    output: Vec<u8>,
    /// The sequence number of the next frame to send.
    sequence: u8,
    /// The largest packet to accept.
    pub(crate) limit: usize,
    /// Whether a read or a write has failed.
    pub(crate) is_broken: bool,
}

impl Wire {
    pub(crate) fn new(stream: TcpStream, limit: usize) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        Ok(Self {
            stream: Box::new(stream),
            input: Vec::with_capacity(MIN_BUFFER_BYTES),
            consumed: 0,
            output: Vec::new(),
            sequence: 0,
            is_broken: false,
            limit,
        })
    }

    /// Starts TLS. Bytes that were received before would pass as encrypted, so there must be none.
    pub(crate) async fn start_tls<S: Stream + 'static, F: Future<Output = io::Result<S>>>(
        &mut self,
        handshake: impl FnOnce(Box<dyn Stream>) -> F,
    ) -> Result<(), Error> {
        if !self.unread().is_empty() {
            return Err(Malformed.into());
        }
        let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        self.stream = Box::new(handshake(plain).await?);
        Ok(())
    }

    /// Reads a frame and not a byte more, since a TLS handshake may follow it.
    pub(crate) async fn read_frame_unbuffered(&mut self) -> Result<Vec<u8>, Error> {
        let mut header = [0; HEADER_BYTES];
        self.stream.read_exact(&mut header).await?;
        let (length, sequence) = frame::parse_header(&header).ok_or(Malformed)?;
        self.sequence = sequence.wrapping_add(1);
        if length > self.limit {
            return Err(Error::TooLarge(self.limit));
        }
        let mut payload = vec![0; length];
        self.stream.read_exact(&mut payload).await?;
        Ok(payload)
    }

    fn unread(&self) -> &[u8] {
        self.input.get(self.consumed..).unwrap_or_default()
    }

    /// Whether a complete frame has been received.
    pub(crate) fn has_frame(&self) -> bool {
        frame::parse_header(self.unread()).is_some_and(|(length, _)| self.unread().len() >= HEADER_BYTES + length)
    }

    /// Reads once. The buffer grows with the bytes that arrive, never with the length that a header claims.
    async fn fill(&mut self) -> io::Result<()> {
        let capacity = self.input.capacity();
        let was_full = self.input.len() == capacity;
        self.input.drain(..std::mem::take(&mut self.consumed));
        if self.input.len() == capacity || (was_full && capacity < MAX_BUFFER_BYTES) {
            self.input.reserve_exact(2 * capacity - self.input.len());
        }
        let outcome = self.stream.read_buf(&mut self.input).await;
        self.is_broken |= !matches!(outcome, Ok(1..));
        match outcome? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
            _ => Ok(()),
        }
    }

    /// The first byte and the length of the next frame, if it is large and has begun to arrive.
    pub(crate) fn large_frame(&self) -> Option<(u8, usize)> {
        let (length, _) = frame::parse_header(self.unread()).filter(|(length, _)| *length > LARGE_FRAME_BYTES)?;
        Some((*self.unread().get(HEADER_BYTES)?, length))
    }

    /// Waits for a complete frame, or for the beginning of a large one. Cancel-safe.
    pub(crate) async fn wait_for_frame(&mut self) -> Result<(), Error> {
        loop {
            if let Some((length, sequence)) = frame::parse_header(self.unread())
                && length > self.limit
            {
                self.sequence = sequence.wrapping_add(1);
                return Err(Error::TooLarge(self.limit));
            }
            if self.has_frame() || self.large_frame().is_some() {
                return Ok(());
            }
            self.fill().await?;
        }
    }

    /// Waits until the peer disconnects, and keeps the commands that it sends ahead meanwhile. Cancel-safe.
    pub(crate) async fn closed(&mut self) -> Error {
        while self.unread().len() < MAX_BUFFER_BYTES {
            if let Err(error) = self.fill().await {
                return error.into();
            }
        }
        std::future::pending().await
    }

    /// Reads one frame's payload. Cancel-safe.
    pub(crate) async fn read_frame(&mut self) -> Result<&[u8], Error> {
        self.wait_for_frame().await?;
        while !self.has_frame() {
            self.fill().await?;
        }
        let length = self.take_header()?;
        Ok(self.take(length))
    }

    /// Returns the length of the payload.
    fn take_header(&mut self) -> Result<usize, Malformed> {
        let (length, sequence) = frame::parse_header(self.take(HEADER_BYTES)).ok_or(Malformed)?;
        self.sequence = sequence.wrapping_add(1);
        Ok(length)
    }

    /// Up to `count` of the bytes that have been received.
    fn take(&mut self, count: usize) -> &[u8] {
        let start = self.consumed;
        self.consumed = self.input.len().min(start + count);
        self.input.get(start..self.consumed).unwrap_or_default()
    }

    /// Streams the frame that has begun to arrive, and returns its length.
    pub(crate) async fn copy_frame(&mut self, to: &mut Self) -> Result<usize, Error> {
        let length = self.take_header()?;
        frame::put_header(&mut to.output, &mut to.sequence, length);
        let mut left = length;
        loop {
            let piece = self.take(left);
            left -= piece.len();
            to.output.extend_from_slice(piece);
            to.flush().await?;
            if left == 0 {
                return Ok(length);
            }
            self.fill().await?;
        }
    }

    /// The most bytes that a packet can have whose first frame has `length` bytes.
    pub(crate) fn packet_bound(&self, length: usize) -> usize {
        if length < MAX_PAYLOAD { length } else { self.limit }
    }

    /// Reads all frames of a packet.
    pub(crate) async fn read_packet(&mut self) -> Result<Vec<u8>, Error> {
        let mut packet = Vec::new();
        self.wait_for_frame().await?;
        loop {
            let length = self.take_header()?;
            let end = packet.len() + length;
            if end > self.limit {
                return Err(Error::TooLarge(self.limit));
            }
            if packet.is_empty() {
                // Growing it later would copy it.
                packet.reserve_exact(self.packet_bound(length));
            }
            packet.extend_from_slice(self.take(length));
            while packet.len() < end {
                timeout(STALL_TIMEOUT, self.fill()).await??;
                packet.extend_from_slice(self.take(end - packet.len()));
            }
            if length < MAX_PAYLOAD {
                return Ok(packet);
            }
            timeout(STALL_TIMEOUT, self.wait_for_frame()).await??;
        }
    }

    pub(crate) fn queue_frame(&mut self, payload: &[u8]) {
        frame::put_frame(&mut self.output, &mut self.sequence, payload);
    }

    pub(crate) fn start_exchange(&mut self) {
        self.sequence = 0;
    }

    /// Queues the first packet of an exchange.
    pub(crate) fn queue_command(&mut self, packet: &[u8]) {
        self.start_exchange();
        frame::put_packet(&mut self.output, &mut self.sequence, packet);
    }

    /// Sends the first packet of an exchange, without a second copy of it in memory.
    pub(crate) async fn send_command(&mut self, mut packet: &[u8]) -> io::Result<()> {
        self.start_exchange();
        loop {
            let payload = packet.split_off(..packet.len().min(MAX_PAYLOAD)).unwrap_or_default();
            frame::put_header(&mut self.output, &mut self.sequence, payload.len());
            for piece in payload.chunks(LARGE_FRAME_BYTES) {
                self.output.extend_from_slice(piece);
                self.flush().await?;
            }
            if payload.len() < MAX_PAYLOAD {
                return self.flush().await;
            }
        }
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        // Taken out, so that no byte is sent twice after a failure or a cancellation.
        let mut output = std::mem::take(&mut self.output);
        self.stream
            .write_all(&output)
            .await
            .inspect_err(|_| self.is_broken = true)?;
        output.clear();
        self.output = output;
        self.stream.flush().await.inspect_err(|_| self.is_broken = true)
    }

    pub(crate) async fn send(&mut self, packet: &[u8]) -> io::Result<()> {
        frame::put_packet(&mut self.output, &mut self.sequence, packet);
        self.flush().await
    }

    /// Sends a last packet. Closing a socket with unread input would reset it and could discard the packet.
    pub(crate) async fn send_and_close(&mut self, packet: &[u8]) -> io::Result<()> {
        self.send(packet).await?;
        self.stream.shutdown().await?;
        tokio::io::copy(&mut self.stream, &mut tokio::io::sink())
            .await
            .map(drop)
    }

    /// Returns the memory that a large packet needed.
    pub(crate) fn shrink(&mut self) {
        if self.input.capacity() > MAX_BUFFER_BYTES {
            self.input.drain(..std::mem::take(&mut self.consumed));
            self.input.shrink_to(MAX_BUFFER_BYTES);
        }
        self.output.shrink_to(MAX_BUFFER_BYTES);
    }

    /// Overwrites the processed bytes, which may include a password.
    pub(crate) fn wipe(&mut self) {
        self.input.drain(..std::mem::take(&mut self.consumed));
        self.input.spare_capacity_mut().zeroize();
        self.output.spare_capacity_mut().zeroize();
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.input.zeroize();
        self.output.zeroize();
    }
}
