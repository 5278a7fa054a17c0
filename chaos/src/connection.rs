//! A minimal Socket.IO client connection to namespace `/`, over WebSocket.
//!
//! Invariants: only complete packets are returned; pings are answered while the caller awaits the next packet;
//! receiving is cancel safe, so a client can select on a packet and a timer.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use protocol::engine::frame::{FrameError, Opcode, next_frame, put_masked_text};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::round_state::Door;

/// The masking key of outgoing WebSocket frames. A fixed key is enough: masking only protects proxies from browser
/// scripts.
const MASK: [u8; 4] = [0x5a, 0xc3, 0x3c, 0xa5];
/// The timeout for connecting, including the Socket.IO handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The read timeout. It exceeds the `ping_interval` that the test nodes are configured with.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("frames: {0}")]
    Frame(#[from] FrameError),
    #[error("closed")]
    Closed,
    #[error("timed out")]
    TimedOut,
    #[error("expected {wanted}, received {seen}")]
    Unexpected { wanted: &'static str, seen: String },
}

/// A WebSocket connection to a node, joined to namespace `/`.
pub(crate) struct Connection {
    stream: Either<TcpStream, TlsStream<TcpStream>>,
    rest: BytesMut,
    out: BytesMut,
    last_read: Instant,
}

impl Connection {
    /// Opens a WebSocket to the endpoint and connects to namespace `/`.
    pub(crate) async fn connect(endpoint: &Door) -> Result<Connection, ConnectionError> {
        timeout(CONNECT_TIMEOUT, Connection::handshake(endpoint)).await.unwrap_or(Err(ConnectionError::TimedOut))
    }

    async fn handshake(endpoint: &Door) -> Result<Connection, ConnectionError> {
        let tcp = TcpStream::connect(endpoint.address).await?;
        tcp.set_nodelay(true)?;
        let stream = match &endpoint.trust {
            Some(trust) => Either::Right(trust.handshake(tcp).await?),
            None => Either::Left(tcp),
        };
        let mut connection =
            Connection { stream, rest: BytesMut::new(), out: BytesMut::new(), last_read: Instant::now() };
        let request = format!(
            "GET /socket.io/?EIO=4&transport=websocket HTTP/1.1\r\nHost: {}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: bG9hZHRlc3Qta2V5LTAwMQ==\r\n\r\n",
            endpoint.address
        );
        connection.stream.write_all(request.as_bytes()).await?;
        connection.stream.flush().await?;
        connection.upgraded().await?;
        connection.expect("0{", "an open packet").await?;
        connection.send("40");
        connection.expect("40{", "a CONNECT reply").await?;
        Ok(connection)
    }

    async fn upgraded(&mut self) -> Result<(), ConnectionError> {
        loop {
            if let Some(end) = self.rest.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                let head = self.rest.split_to(end + 4);
                if head.starts_with(b"HTTP/1.1 101 ") {
                    return Ok(());
                }
                return Err(unexpected("an upgrade", &String::from_utf8_lossy(&head)));
            }
            if self.stream.read_buf(&mut self.rest).await? == 0 {
                return Err(ConnectionError::Closed);
            }
        }
    }

    async fn expect(&mut self, start: &str, wanted: &'static str) -> Result<(), ConnectionError> {
        let packet = self.receive().await?;
        if packet.starts_with(start) { Ok(()) } else { Err(unexpected(wanted, &packet)) }
    }

    /// Queues a packet. It is written during the next call of `receive`.
    pub(crate) fn send(&mut self, packet: &str) {
        let mut frame = Vec::new();
        put_masked_text(&mut frame, &[packet.as_bytes()], MASK);
        self.out.extend_from_slice(&frame);
    }

    /// Writes the queued packets and returns the next packet that is not a heartbeat. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<String, ConnectionError> {
        loop {
            while let Some(packet) = self.next_buffered()? {
                match packet.as_str() {
                    "2" => self.send("3"),
                    _ => return Ok(packet),
                }
            }
            let step = async {
                // The client's output always fits into the socket buffer, so writing never delays the read.
                self.stream.write_all_buf(&mut self.out).await?;
                self.stream.flush().await?;
                self.stream.read_buf(&mut self.rest).await
            };
            if timeout_at(self.last_read + READ_TIMEOUT, step).await.map_err(|_| ConnectionError::TimedOut)?? == 0 {
                return Err(ConnectionError::Closed);
            }
            self.last_read = Instant::now();
        }
    }

    fn next_buffered(&mut self) -> Result<Option<String>, ConnectionError> {
        while let Some((opcode, payload, length)) = next_frame(&self.rest)? {
            let packet = match opcode {
                Opcode::Text => Some(String::from_utf8_lossy(&self.rest[payload]).into_owned()),
                Opcode::Close => return Err(ConnectionError::Closed),
                Opcode::Binary | Opcode::Ping | Opcode::Pong => None,
            };
            self.rest.advance(length);
            if packet.is_some() {
                return Ok(packet);
            }
        }
        Ok(None)
    }
}

impl Door {
    /// Whether a new client can connect to this endpoint.
    pub async fn lets_in(&self) -> bool {
        Connection::connect(self).await.is_ok()
    }
}

fn unexpected(wanted: &'static str, seen: &str) -> ConnectionError {
    ConnectionError::Unexpected { wanted, seen: seen.chars().take(120).collect() }
}
