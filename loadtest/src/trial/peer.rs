//! An async WebSocket client for trials. Unlike the clients of a worker, it reads and writes only on request.
//!
//! It returns only complete packets, replies to pings only while packets are being read, and never reads in the
//! background.

use std::net::SocketAddr;

use bytes::{Buf as _, BytesMut};
use protocol::engine::frame::{Opcode, next_frame, put_masked_text};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{READ_TIMEOUT, TrialError};
use crate::client::{Endpoint, MASK, upgrade_request};

/// Number of characters of an unexpected packet to include in the error.
const EXCERPT_CHARS: usize = 120;

/// A Socket.IO connection over WebSocket.
#[derive(Debug)]
pub(super) struct Peer {
    tcp: TcpStream,
    rest: BytesMut,
    out: Vec<u8>,
}

impl Peer {
    /// Connects to the main namespace.
    pub(super) async fn connect(to: SocketAddr) -> Result<Peer, TrialError> {
        Ok(Peer::connect_with(to, None, "").await?.0)
    }

    /// Connects with an auth payload and an optional receive buffer size. Also returns the CONNECT reply.
    pub(super) async fn connect_with(
        to: SocketAddr,
        receive_buffer: Option<u32>,
        auth: &str,
    ) -> Result<(Peer, String), TrialError> {
        let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if let Some(bytes) = receive_buffer {
            socket.set_recv_buffer_size(bytes)?;
        }
        let tcp = socket.connect(to).await?;
        tcp.set_nodelay(true)?;
        let mut peer = Peer { tcp, rest: BytesMut::new(), out: Vec::new() };
        let request = upgrade_request(&Endpoint::plain(to), None);
        peer.tcp.write_all(request.as_bytes()).await?;
        peer.upgraded().await?;
        peer.expect("0{", "an open packet").await?;
        peer.send(&format!("40{auth}")).await?;
        let reply = peer.expect("40{", "the CONNECT reply").await?;
        Ok((peer, reply))
    }

    /// Sends one packet.
    pub(super) async fn send(&mut self, packet: &str) -> Result<(), TrialError> {
        self.queue(packet);
        self.flush().await
    }

    /// Queues a packet for the next `flush`.
    pub(super) fn queue(&mut self, packet: &str) {
        put_masked_text(&mut self.out, &[packet.as_bytes()], MASK);
    }

    /// Writes the queued packets.
    pub(super) async fn flush(&mut self) -> Result<(), TrialError> {
        self.tcp.write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    /// The next packet, which must begin with `start`.
    pub(super) async fn expect(&mut self, start: &str, wanted: &'static str) -> Result<String, TrialError> {
        let packet = self.packet().await?;
        if packet.starts_with(start) {
            return Ok(packet);
        }
        Err(TrialError::Unexpected { wanted, seen: packet.chars().take(EXCERPT_CHARS).collect() })
    }

    /// The next packet that is not a ping. Not cancel-safe.
    pub(super) async fn packet(&mut self) -> Result<String, TrialError> {
        loop {
            while let Some(packet) = self.take_packet()? {
                match packet.as_str() {
                    "2" => self.send("3").await?,
                    _ => return Ok(packet),
                }
            }
            self.read().await?;
        }
    }

    /// Passes all available packets to `each` without waiting. Queues pongs for the next `flush`.
    pub(super) fn read_available(&mut self, mut each: impl FnMut(&str)) -> Result<(), TrialError> {
        loop {
            while let Some(packet) = self.take_packet()? {
                match packet.as_str() {
                    "2" => self.queue("3"),
                    packet => each(packet),
                }
            }
            match self.tcp.try_read_buf(&mut self.rest) {
                Ok(0) => return Err(TrialError::Closed),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Completes when there may be something to read. Cancel safe.
    pub(super) async fn readable(&self) -> Result<(), TrialError> {
        Ok(self.tcp.readable().await?)
    }

    /// Discards all available bytes. This loses the frame boundaries, so no packets can be read afterwards.
    pub(super) fn discard(&mut self, scratch: &mut [u8]) -> Result<(), TrialError> {
        loop {
            match self.tcp.try_read(scratch) {
                Ok(0) => return Err(TrialError::Closed),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Takes the next packet from the buffer if its frame is complete.
    fn take_packet(&mut self) -> Result<Option<String>, TrialError> {
        let Some((opcode, payload, length)) = next_frame(&self.rest)? else { return Ok(None) };
        let packet = String::from_utf8_lossy(&self.rest[payload]).into_owned();
        self.rest.advance(length);
        match opcode {
            Opcode::Text => Ok(Some(packet)),
            Opcode::Binary | Opcode::Close | Opcode::Ping | Opcode::Pong => {
                Err(TrialError::Unexpected { wanted: "a text frame", seen: format!("{opcode:?}") })
            }
        }
    }

    async fn upgraded(&mut self) -> Result<(), TrialError> {
        loop {
            if let Some(end) = self.rest.windows(4).position(|end| end == b"\r\n\r\n") {
                let head = self.rest.split_to(end + 4);
                if head.starts_with(b"HTTP/1.1 101 ") {
                    return Ok(());
                }
                let seen = String::from_utf8_lossy(&head).chars().take(EXCERPT_CHARS).collect();
                return Err(TrialError::Unexpected { wanted: "101", seen });
            }
            self.read().await?;
        }
    }

    async fn read(&mut self) -> Result<(), TrialError> {
        let read =
            timeout(READ_TIMEOUT, self.tcp.read_buf(&mut self.rest)).await.map_err(|_| TrialError::Timeout)??;
        if read == 0 {
            return Err(TrialError::Closed);
        }
        Ok(())
    }
}
