//! The long-polling transport: one connection always has a GET pending, and the other sends one POST at a time.
//!
//! While a POST is in flight, outgoing packets are batched into the next body, as in the official client.

use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::http::{Head, NO_RESPONSE};
use super::session::{Outbox, Session};
use super::{Channel, ClientError, Endpoint, Event};

/// Separates the packets in a body.
const SEPARATOR: u8 = 0x1E;

/// A session over two HTTP connections.
#[derive(Debug)]
pub(super) struct Polling {
    endpoint: Rc<Endpoint>,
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
    /// The last response ended the connection, as proxies do after a number of requests.
    spent: bool,
}

#[derive(Deserialize)]
struct Open {
    sid: String,
}

impl Polling {
    /// Creates the transport, with its handshake request ready to be written.
    pub(super) fn new(endpoint: &Rc<Endpoint>) -> Polling {
        let mut polling = Polling {
            endpoint: Rc::clone(endpoint),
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

    /// Whether the server has announced the end of the connection of `channel` since the previous call.
    pub(super) fn take_close(&mut self, channel: Channel) -> bool {
        match channel {
            Channel::Main => std::mem::take(&mut self.poll.spent),
            Channel::Post => std::mem::take(&mut self.post.spent),
            Channel::Upgrade => false,
        }
    }

    pub(super) fn handle_end(&mut self, channel: Channel) -> Result<(), ClientError> {
        match channel {
            _ if self.take_close(channel) => Ok(()),
            Channel::Main if self.sid.is_none() => Err(ClientError::Http(NO_RESPONSE.to_owned())),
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
                if let Some(body) = self.poll.read_response(bytes, &self.endpoint)? {
                    self.get_in_flight = false;
                    self.handle_body(&body, session, on_event)?;
                    self.send_get();
                }
            }
            Channel::Post => {
                if self.post.read_response(bytes, &self.endpoint)?.is_some() {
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
        let Polling { endpoint, sid, poll, paused: false, get_in_flight, .. } = self else { return };
        *get_in_flight = true;
        let accept = if endpoint.compression.is_off() { "" } else { "Accept-Encoding: gzip\r\n" };
        let request = format!("{}{accept}\r\n", endpoint.request_start("GET", "polling", sid.as_deref()));
        poll.out.extend_from_slice(request.as_bytes());
    }

    /// Writes a POST with all pending packets, unless one is in flight.
    pub(super) fn flush(&mut self) {
        let Polling { endpoint, sid: Some(sid), post, posting: false, paused: false, pending, .. } = self else {
            return;
        };
        if pending.is_empty() {
            return;
        }
        let head = format!(
            "{}Content-Type: text/plain;charset=UTF-8\r\nContent-Length: {}\r\n\r\n",
            endpoint.request_start("POST", "polling", Some(sid)),
            pending.len()
        );
        post.out.extend_from_slice(head.as_bytes());
        post.out.append(pending);
        self.posting = true;
    }
}

impl Exchange {
    /// Buffers response bytes, and returns the body once it is complete.
    fn read_response(&mut self, bytes: &[u8], endpoint: &Endpoint) -> Result<Option<Vec<u8>>, ClientError> {
        self.rest.extend_from_slice(bytes);
        let Some(head) = Head::parse(&self.rest)? else { return Ok(None) };
        if head.status != 200 {
            return head.refusal(&self.rest).map_or(Ok(None), Err);
        }
        let Some((body, length)) = head.body(&self.rest)? else { return Ok(None) };
        self.spent = head.closes;
        endpoint.store_cookies(&head.cookies);
        self.rest.drain(..length);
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
