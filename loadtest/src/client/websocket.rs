//! The WebSocket transport: an HTTP upgrade, then frames.

use memchr::memmem;
use protocol::engine::frame::{Opcode, next_frame, put_masked, put_masked_text};

use super::session::{Outbox, Session};
use super::{ClientError, Event, HTTP_HEAD_MAX, PATH, read_buffered};

/// The masking key of all outgoing WebSocket frames. A fixed key is safe: masking protects proxies from browser
/// scripts, and this client runs no scripts.
pub(crate) const MASK: [u8; 4] = [0x5a, 0xc3, 0x3c, 0xa5];
/// A fixed `Sec-WebSocket-Key`. The load generator does not verify `Sec-WebSocket-Accept`.
const KEY: &str = "bG9hZHRlc3Qta2V5LTAwMQ==";

/// One WebSocket connection.
#[derive(Debug)]
pub(super) struct WebSocket {
    upgraded: bool,
    /// Bytes of an incomplete HTTP response or frame; nearly always empty.
    rest: Vec<u8>,
    out: Vec<u8>,
}

impl WebSocket {
    /// A connection whose upgrade request is ready to be written.
    pub(super) fn new(host: &str) -> WebSocket {
        WebSocket::with_query(host, "")
    }

    /// A connection that upgrades the polling session `sid`.
    pub(super) fn for_session(host: &str, sid: &str) -> WebSocket {
        WebSocket::with_query(host, &format!("&sid={sid}"))
    }

    /// Whether the server has accepted the HTTP upgrade.
    pub(super) fn is_open(&self) -> bool {
        self.upgraded
    }

    fn with_query(host: &str, query: &str) -> WebSocket {
        WebSocket { upgraded: false, rest: Vec::new(), out: upgrade_request(host, query).into_bytes() }
    }

    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Sends a raw Engine.IO text packet.
    pub(super) fn send(&mut self, packet: &[u8]) {
        put_text(&mut self.out, &[packet]);
    }

    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        Outbox { out: &mut self.out, put: put_text, put_binary }
    }

    pub(super) fn handle_bytes(
        &mut self,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        let rest = std::mem::take(&mut self.rest);
        self.rest = read_buffered(rest, bytes, |bytes| self.read(bytes, session, on_event))?;
        Ok(())
    }

    /// Handles the upgrade response and all complete frames. Returns the number of bytes consumed.
    fn read(
        &mut self,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<usize, ClientError> {
        let mut used = 0;
        if !self.upgraded {
            match read_upgrade(bytes)? {
                Some(length) => used = length,
                None => return Ok(0),
            }
            self.upgraded = true;
        }
        while let Some((opcode, payload, length)) = next_frame(&bytes[used..])? {
            let payload = &bytes[used..][payload];
            used += length;
            match opcode {
                Opcode::Text => session.handle_packet(payload, self.outbox(), on_event)?,
                Opcode::Ping => put_masked(&mut self.out, Opcode::Pong, &[payload], MASK),
                Opcode::Close => return Err(ClientError::Closed),
                Opcode::Binary => session.handle_binary(payload, self.outbox(), on_event)?,
                Opcode::Pong => {}
            }
        }
        Ok(used)
    }
}

/// The HTTP request that opens an Engine.IO WebSocket. `query` is appended to the query string.
pub(crate) fn upgrade_request(host: &str, query: &str) -> String {
    format!(
        "GET {PATH}&transport=websocket{query} HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\n\
         Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n\r\n"
    )
}

fn put_text(out: &mut Vec<u8>, parts: &[&[u8]]) {
    put_masked_text(out, parts, MASK);
}

fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    put_masked(out, Opcode::Binary, &[bytes], MASK);
}

/// The length of the upgrade response, or `None` while it is incomplete.
fn read_upgrade(bytes: &[u8]) -> Result<Option<usize>, ClientError> {
    let Some(end) = memmem::find(bytes, b"\r\n\r\n") else {
        if bytes.len() > HTTP_HEAD_MAX {
            return Err(ClientError::Http("response head too large".to_owned()));
        }
        return Ok(None);
    };
    if bytes.starts_with(b"HTTP/1.1 101 ") {
        return Ok(Some(end + 4));
    }
    let status = bytes.split(|byte| *byte == b'\r').next().unwrap_or_default();
    Err(ClientError::Http(String::from_utf8_lossy(status).into_owned()))
}
