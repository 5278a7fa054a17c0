//! A minimal Socket.IO client connection to namespace `/`, over WebSocket.
//!
//! Invariants: only complete packets are returned; pings are answered while the caller awaits the next packet;
//! receiving is cancel safe, so a client can select on a packet and a timer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::tungstenite::{self, Message, protocol::WebSocketConfig};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};
use tokio_util::either::Either;

use crate::round_state::Endpoint;

/// The read buffer of a connection. The library's default of 128 KiB is too much for thousands of clients.
const READ_BYTES: usize = 4096;
/// The timeout for connecting, including the Socket.IO handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The read timeout. It exceeds the `ping_interval` that the test nodes are configured with.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    WebSocket(#[from] tungstenite::Error),
    #[error("closed")]
    Closed,
    #[error("timed out")]
    TimedOut,
    #[error("expected {wanted}, received {seen}")]
    Unexpected { wanted: &'static str, seen: String },
}

/// A WebSocket connection to a node, joined to namespace `/`.
pub(crate) struct Connection {
    socket: WebSocketStream<Either<TcpStream, TlsStream<TcpStream>>>,
    queued: VecDeque<Message>,
    last_read: Instant,
}

impl Connection {
    /// Opens a WebSocket to the endpoint and connects to namespace `/`.
    pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Connection, ConnectionError> {
        timeout(CONNECT_TIMEOUT, Connection::handshake(endpoint)).await.unwrap_or(Err(ConnectionError::TimedOut))
    }

    async fn handshake(endpoint: &Endpoint) -> Result<Connection, ConnectionError> {
        let tcp = TcpStream::connect(endpoint.address).await?;
        tcp.set_nodelay(true)?;
        let stream = match &endpoint.trust {
            Some(trust) => Either::Right(trust.handshake(tcp).await?),
            None => Either::Left(tcp),
        };
        let url = format!("ws://{}/socket.io/?EIO=4&transport=websocket", endpoint.address);
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let (socket, _) = client_async_with_config(url, stream, Some(config)).await?;
        let mut connection = Connection { socket, queued: VecDeque::new(), last_read: Instant::now() };
        connection.expect("0{", "an open packet").await?;
        connection.send("40");
        connection.expect("40{", "a CONNECT reply").await?;
        Ok(connection)
    }

    async fn expect(&mut self, start: &str, wanted: &'static str) -> Result<(), ConnectionError> {
        let packet = self.receive().await?;
        if packet.starts_with(start) {
            return Ok(());
        }
        Err(ConnectionError::Unexpected { wanted, seen: packet.chars().take(120).collect() })
    }

    /// Queues a packet. It is written during the next call of `receive`.
    pub(crate) fn send(&mut self, packet: &str) {
        self.queued.push_back(Message::text(packet));
    }

    /// Writes the queued packets and returns the next packet that is not a heartbeat. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<String, ConnectionError> {
        loop {
            let message = timeout_at(self.last_read + READ_TIMEOUT, self.exchange()).await;
            self.last_read = Instant::now();
            match message.map_err(|_| ConnectionError::TimedOut)?? {
                Some(Message::Text(packet)) if packet == "2" => self.send("3"),
                Some(Message::Text(packet)) => return Ok(packet.as_str().to_owned()),
                Some(Message::Close(_)) | None => return Err(ConnectionError::Closed),
                Some(Message::Binary(_) | Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
            }
        }
    }

    /// Writes the queued packets and reads one message. The output always fits into the socket buffer, so writing never
    /// delays the read.
    async fn exchange(&mut self) -> Result<Option<Message>, tungstenite::Error> {
        let written = self.write().await;
        // Messages that arrived before the connection broke are still delivered.
        let message = self.socket.next().await.transpose();
        if matches!(message, Ok(Some(_))) { message } else { written.and(message) }
    }

    async fn write(&mut self) -> Result<(), tungstenite::Error> {
        while !self.queued.is_empty() {
            // A packet leaves the queue only when the socket accepts it, so that cancellation loses none.
            poll_fn(|context| self.socket.poll_ready_unpin(context)).await?;
            self.queued.pop_front().map_or(Ok(()), |packet| self.socket.start_send_unpin(packet))?;
        }
        self.socket.flush().await
    }
}
