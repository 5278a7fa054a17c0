//! The WebSocket transport: an HTTP upgrade, then frames.

use std::rc::Rc;

use protocol::engine::frame::{FrameError, Opcode, next_frame, put_masked, put_masked_text};

use super::deflate::{self, Deflate};
use super::http::{Head, NO_RESPONSE};
use super::session::{Outbox, Session};
use super::{ClientError, Endpoint, Event, read_buffered};

/// The masking key of all outgoing WebSocket frames. A fixed key is safe: masking protects proxies from browser
/// scripts, and this client runs no scripts.
pub(crate) const MASK: [u8; 4] = [0x5a, 0xc3, 0x3c, 0xa5];
/// A fixed `Sec-WebSocket-Key`. The load generator does not verify `Sec-WebSocket-Accept`.
const KEY: &str = "bG9hZHRlc3Qta2V5LTAwMQ==";

/// One WebSocket connection.
#[derive(Debug)]
pub(super) struct WebSocket {
    endpoint: Rc<Endpoint>,
    upgraded: bool,
    /// The compression that the server accepted.
    deflate: Option<Box<Deflate>>,
    /// Bytes of an incomplete HTTP response or frame; nearly always empty.
    rest: Vec<u8>,
    out: Vec<u8>,
}

impl WebSocket {
    /// A connection whose upgrade request is ready to be written. It upgrades the polling session `sid`, if given.
    pub(super) fn new(endpoint: &Rc<Endpoint>, sid: Option<&str>) -> WebSocket {
        WebSocket {
            endpoint: Rc::clone(endpoint),
            upgraded: false,
            deflate: None,
            rest: Vec::new(),
            out: upgrade_request(endpoint, sid).into_bytes(),
        }
    }

    /// Whether the server has accepted the HTTP upgrade.
    pub(super) fn is_open(&self) -> bool {
        self.upgraded
    }

    /// Whether the server has accepted the HTTP upgrade, but no compression.
    pub(super) fn is_uncompressed(&self) -> bool {
        self.upgraded && self.deflate.is_none()
    }

    /// The error for a connection that ends now.
    pub(super) fn end_error(&self) -> ClientError {
        if self.upgraded { ClientError::Closed } else { ClientError::Http(NO_RESPONSE.to_owned()) }
    }

    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Sends a raw Engine.IO text packet.
    pub(super) fn send(&mut self, packet: &[u8]) {
        put_text(&mut self.out, &[packet]);
    }

    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        if self.deflate.as_ref().is_some_and(|deflate| deflate.may_compress()) {
            return Outbox {
                out: &mut self.out,
                put: |out, parts| deflate::put(out, Opcode::Text, parts),
                put_binary: |out, bytes| deflate::put(out, Opcode::Binary, &[bytes]),
            };
        }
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
            let Some(head) = Head::parse(bytes)? else { return Ok(0) };
            if head.status != 101 {
                return head.refusal(bytes).map_or(Ok(0), Err);
            }
            self.endpoint.store_cookies(&head.cookies);
            (self.upgraded, self.deflate, used) =
                (true, Deflate::accepted(&head.extensions).map(Box::new), head.length);
        }
        loop {
            let (opcode, payload, length) = match next_frame(&bytes[used..]) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(used),
                Err(error) => {
                    let Some(length) = self.read_compressed(&bytes[used..], error, session, on_event)? else {
                        return Ok(used);
                    };
                    used += length;
                    continue;
                }
            };
            self.handle_frame(opcode, &bytes[used..][payload], session, on_event)?;
            used += length;
        }
    }

    /// Handles a frame that the plain parser rejected with `error`, which stands unless the frame is compressed.
    /// Returns the frame's length, or `None` while it is incomplete.
    #[inline(never)]
    fn read_compressed(
        &mut self,
        bytes: &[u8],
        error: FrameError,
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<Option<usize>, ClientError> {
        let opcode = bytes.first().copied().and_then(deflate::compressed_opcode);
        let (Some(opcode), Some(deflate)) = (opcode, &mut self.deflate) else { return Err(error.into()) };
        let Some(payload) = deflate::frame_payload(bytes)? else { return Ok(None) };
        let message = deflate.inflate(&bytes[payload.clone()])?;
        self.handle_frame(opcode, &message, session, on_event)?;
        Ok(Some(payload.end))
    }

    #[inline]
    fn handle_frame(
        &mut self,
        opcode: Opcode,
        payload: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match opcode {
            Opcode::Text => session.handle_packet(payload, self.outbox(), on_event)?,
            Opcode::Ping => put_masked(&mut self.out, Opcode::Pong, &[payload], MASK),
            Opcode::Close => return Err(close_error(payload)),
            Opcode::Binary => session.handle_binary(payload, self.outbox(), on_event)?,
            Opcode::Pong => {}
        }
        Ok(())
    }
}

/// The HTTP request that opens an Engine.IO WebSocket, for the polling session `sid` if there is one.
pub(crate) fn upgrade_request(endpoint: &Endpoint, sid: Option<&str>) -> String {
    format!(
        "{}Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n{}\r\n",
        endpoint.request_start("GET", "websocket", sid),
        deflate::offer(endpoint.compression),
    )
}

fn put_text(out: &mut Vec<u8>, parts: &[&[u8]]) {
    put_masked_text(out, parts, MASK);
}

fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    put_masked(out, Opcode::Binary, &[bytes], MASK);
}

/// The error for a close frame. It has the code and reason unless the closure is normal.
#[cold]
fn close_error(payload: &[u8]) -> ClientError {
    match payload.split_first_chunk().map(|(code, reason)| (u16::from_be_bytes(*code), reason)) {
        None | Some((1000, _)) => ClientError::Closed,
        Some((code, reason)) => ClientError::ClosedWith(format!("{code} {}", reason.escape_ascii()).trim().to_owned()),
    }
}
