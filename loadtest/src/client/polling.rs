//! The long-polling transport: one connection always has a GET pending, and the other sends one POST at a time.
//!
//! While a POST is in flight, outgoing packets are batched into the next body, as in the official client. Only
//! responses with a `Content-Length` are supported.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use serde::Deserialize;

use super::session::{Outbox, Session};
use super::{Channel, ClientError, Event, HTTP_HEAD_MAX, PATH};

/// Separates the packets in a body.
const SEPARATOR: u8 = 0x1E;
/// A body longer than this is refused.
const BODY_MAX: usize = 16 << 20;

/// A session over two HTTP connections.
#[derive(Debug)]
pub(super) struct Polling {
    host: String,
    sid: Option<String>,
    poll: Exchange,
    post: Exchange,
    posting: bool,
    /// A GET is in flight.
    get_in_flight: bool,
    /// Whether polling is paused for an upgrade, so that no new request is sent.
    paused: bool,
    /// The next body to post.
    pending: Vec<u8>,
}

/// One HTTP connection: its output buffer and a partial response.
#[derive(Debug, Default)]
struct Exchange {
    out: Vec<u8>,
    rest: Vec<u8>,
}

#[derive(Deserialize)]
struct Open {
    sid: String,
}

impl Polling {
    /// Creates the transport, with its handshake request ready to be written.
    pub(super) fn new(host: &str) -> Polling {
        let mut polling = Polling {
            host: host.to_owned(),
            sid: None,
            poll: Exchange::default(),
            post: Exchange::default(),
            posting: false,
            get_in_flight: false,
            paused: false,
            pending: Vec::new(),
        };
        polling.send_get();
        polling
    }

    pub(super) fn output(&mut self, channel: Channel) -> &mut Vec<u8> {
        match channel {
            Channel::Main => &mut self.poll.out,
            Channel::Post | Channel::Upgrade => &mut self.post.out,
        }
    }

    /// The buffer for the next POST body, which [`Polling::flush`] sends.
    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        Outbox { out: &mut self.pending, put: put_packet, put_binary }
    }

    pub(super) fn handle_end(&mut self, channel: Channel) -> Result<(), ClientError> {
        match channel {
            Channel::Post if !self.posting => Ok(()),
            Channel::Main | Channel::Post | Channel::Upgrade => Err(ClientError::Closed),
        }
    }

    pub(super) fn handle_bytes(
        &mut self,
        channel: Channel,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match channel {
            Channel::Main => {
                if let Some(body) = self.poll.read_response(bytes)? {
                    self.get_in_flight = false;
                    self.handle_body(&body, session, on_event)?;
                    self.send_get();
                }
            }
            Channel::Post => {
                if self.post.read_response(bytes)?.is_some() {
                    self.posting = false;
                }
            }
            Channel::Upgrade => {}
        }
        self.flush();
        Ok(())
    }

    fn handle_body(
        &mut self,
        body: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        for packet in body.split(|byte| *byte == SEPARATOR) {
            match packet {
                [b'0', open @ ..] => {
                    let open: Open = serde_json::from_slice(open).map_err(|_| ClientError::Packet)?;
                    self.sid = Some(open.sid);
                }
                [b'b', binary @ ..] => {
                    let bytes = STANDARD.decode(binary).map_err(|_| ClientError::Packet)?;
                    session.handle_binary(&bytes, self.outbox(), on_event)?;
                    continue;
                }
                _ => {}
            }
            session.handle_packet(packet, self.outbox(), on_event)?;
        }
        Ok(())
    }

    /// The Engine.IO session id, once the server has opened the session.
    pub(super) fn sid(&self) -> Option<&str> {
        self.sid.as_deref()
    }

    /// Stops making requests. Outgoing packets stay buffered.
    pub(super) fn pause(&mut self) {
        self.paused = true;
    }

    /// Whether polling is paused and no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.paused && !self.get_in_flight && !self.posting
    }

    /// Moves the buffered outgoing packets to another transport.
    pub(super) fn hand_over(&mut self, outbox: Outbox<'_>) {
        let Outbox { out, put, put_binary } = outbox;
        for packet in std::mem::take(&mut self.pending).split(|byte| *byte == SEPARATOR) {
            match packet {
                [] => {}
                [b'b', binary @ ..] => put_binary(out, &STANDARD.decode(binary).unwrap_or_default()),
                text => put(out, &[text]),
            }
        }
    }

    /// Writes the next GET, unless polling is paused.
    fn send_get(&mut self) {
        let Polling { host, sid, poll, paused: false, get_in_flight, .. } = self else { return };
        *get_in_flight = true;
        let sid = sid.as_deref().map(|sid| format!("&sid={sid}")).unwrap_or_default();
        let request = format!("GET {PATH}&transport=polling{sid} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        poll.out.extend_from_slice(request.as_bytes());
    }

    /// Writes a POST with all pending packets, unless one is in flight.
    pub(super) fn flush(&mut self) {
        let Polling { host, sid: Some(sid), post, posting: false, paused: false, pending, .. } = self else { return };
        if pending.is_empty() {
            return;
        }
        let head = format!(
            "POST {PATH}&transport=polling&sid={sid} HTTP/1.1\r\nHost: {host}\r\n\
             Content-Type: text/plain;charset=UTF-8\r\nContent-Length: {}\r\n\r\n",
            pending.len()
        );
        post.out.extend_from_slice(head.as_bytes());
        post.out.append(pending);
        self.posting = true;
    }
}

impl Exchange {
    /// Buffers response bytes, and returns the body once it is complete.
    fn read_response(&mut self, bytes: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
        self.rest.extend_from_slice(bytes);
        let Some(end) = memmem::find(&self.rest, b"\r\n\r\n") else {
            return match self.rest.len() > HTTP_HEAD_MAX {
                true => Err(ClientError::Http("response head too large".to_owned())),
                false => Ok(None),
            };
        };
        let head = String::from_utf8_lossy(&self.rest[..end]).into_owned();
        let start = end + 4;
        let length =
            content_length(&head).ok_or_else(|| ClientError::Http("response without Content-Length".to_owned()))?;
        if length > BODY_MAX {
            return Err(ClientError::Http("response body too large".to_owned()));
        }
        if self.rest.len() < start + length {
            return Ok(None);
        }
        let status = head.lines().next().unwrap_or_default();
        let body = self.rest[start..start + length].to_vec();
        if !status.starts_with("HTTP/1.1 200") {
            return Err(ClientError::Http(format!("{status}: {}", String::from_utf8_lossy(&body))));
        }
        self.rest.drain(..start + length);
        if self.rest.is_empty() {
            self.rest = Vec::new();
        }
        Ok(Some(body))
    }
}

fn put_packet(out: &mut Vec<u8>, parts: &[&[u8]]) {
    if !out.is_empty() {
        out.push(SEPARATOR);
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    put_packet(out, &[b"b", STANDARD.encode(bytes).as_bytes()]);
}

fn content_length(head: &str) -> Option<usize> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-length"))?;
    value.trim().parse().ok()
}
