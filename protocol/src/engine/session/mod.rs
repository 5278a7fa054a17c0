//! The state machine of one Engine.IO session, without I/O: handshake, heartbeat, polling, upgrade and close.
//!
//! Invariants:
//! - Messages keep their order in both directions, including across an upgrade.
//! - Every accepted request gets a response. A pending poll gets one at the latest when the session ends.
//! - `Output::Closed` is produced exactly once, as the last output.

mod graceful;
mod handshake;
mod heartbeat;
mod output;
mod polling;
mod queued;
mod reason;
mod refusal;
mod upgrade;

use std::{collections::VecDeque, sync::Arc, time::Instant};

use bytes::Bytes;
use bytestring::ByteString;

use self::{
    graceful::GracefulClose,
    heartbeat::Heartbeat,
    polling::{Buffer, Polling},
    queued::Queued,
    upgrade::{Candidate, Step},
};
pub use self::{
    handshake::{SessionConfig, Transport},
    output::Output,
    reason::CloseReason,
    refusal::Refusal,
    upgrade::UpgradeRefused,
};
use super::{Message, Packet, Revision, payload::Limits};
use crate::sid::Sid;

/// Maximum bytes buffered for a polling client, not counting the burst allowance and the message that crosses the
/// limit. Beyond it the session is closed as a slow consumer.
const BUFFERED_BYTES_MAX: usize = 8 << 20;
/// How many POSTs may overlap after `tolerate_violations`. It is six because a browser opens that many connections to a
/// host.
const OVERLAPPING_POSTS_MAX: u8 = 6;

// A node has thousands of sessions, so what an open WebSocket session does not need is boxed, here and in `Session`.
enum Phase {
    Open,
    /// The server closed the session, but still receives the client's last messages.
    Graceful(Box<GracefulClose>),
    /// The server closed the session. The remaining packets wait for a poll until this deadline.
    Closing(CloseReason, Box<Instant>),
    /// The session has ended, with the packets that no poll has fetched.
    Closed(Option<Box<Buffer>>),
}

/// One Engine.IO session.
///
/// The driver (the code that does the I/O) calls one input method, drains `poll_output`, then sets its timer to
/// `poll_timeout`. Messages sent before the outputs are drained are batched into one poll response.
pub struct Session {
    config: Arc<SessionConfig>,
    revision: Revision,
    phase: Phase,
    transport: Transport,
    candidate: Option<Box<Candidate>>,
    heartbeat: Heartbeat,
    /// Whether part of a long message has arrived from the client since the last ping.
    uploading: bool,
    is_tolerant: bool,
    polling: Polling,
    outputs: VecDeque<Output>,
}

impl Session {
    /// Creates a session with the revision encoded in `sid`, and queues its open packet. The handshake request of a
    /// polling session is an ordinary poll: call `handle_get` for it.
    pub fn new(config: Arc<SessionConfig>, transport: Transport, sid: &Sid, now: Instant) -> Session {
        let open = handshake::open_packet(&config, transport, sid);
        let revision = sid.revision();
        let heartbeat = Heartbeat::new(revision, now, &config);
        let mut session = Session {
            config,
            revision,
            phase: Phase::Open,
            transport,
            candidate: None,
            heartbeat,
            uploading: false,
            is_tolerant: false,
            polling: Polling::default(),
            outputs: VecDeque::new(),
        };
        session.emit(open);
        session
    }

    /// Accepts what python-engineio accepts beyond the protocol: aborted polls, POSTs that overlap or are empty, and a
    /// client's ping on the WebSocket, which gets no reply. For polls that overlap, see
    /// [`Session::release_overlapped_poll`].
    pub fn tolerate_violations(&mut self) {
        self.is_tolerant = true;
    }

    /// Handles a poll (a GET request). Its response is a later `Output::PollAnswer`.
    ///
    /// # Errors
    /// Respond to the request with the refusal. If another poll was pending, that poll is completed and the session is
    /// closed.
    pub fn handle_get(&mut self, now: Instant) -> Result<(), Refusal> {
        self.admit_request()?;
        if let Phase::Graceful(close) = &mut self.phase {
            if close.is_sent() {
                return Err(Refusal::UNKNOWN_SID);
            }
            close.note_poll(now);
        }
        if self.polling.get_open {
            self.finish(CloseReason::TransportError);
            return Err(Refusal::EMPTY);
        }
        self.polling.get_open = true;
        self.release_poll_for_candidate(now);
        Ok(())
    }

    /// Handles the headers of a POST. `handle_post` or `handle_post_aborted` must follow.
    ///
    /// # Errors
    /// Respond to the request with the refusal. If another POST was in progress, the session is closed, because the
    /// order of the two is undefined.
    pub fn handle_post_started(&mut self) -> Result<(), Refusal> {
        self.admit_request()?;
        if self.polling.open_posts >= if self.is_tolerant { OVERLAPPING_POSTS_MAX } else { 1 } {
            self.finish(CloseReason::TransportError);
            return Err(Refusal::EMPTY);
        }
        self.polling.open_posts += 1;
        Ok(())
    }

    /// Handles the complete body of a POST. On success, respond with `ok`. A POST that started before an upgrade is
    /// still processed.
    ///
    /// # Errors
    /// Respond to the request with the refusal. The session was already closed, or the body violated the protocol and
    /// closed it. No message is delivered from a body that fails to decode.
    pub fn handle_post(&mut self, body: Bytes, now: Instant) -> Result<(), Refusal> {
        self.polling.end_post();
        match self.phase {
            Phase::Open | Phase::Graceful(_) if self.is_tolerant && body.is_empty() => return Ok(()),
            Phase::Open | Phase::Graceful(_) => {}
            Phase::Closing(..) => return Ok(()),
            Phase::Closed(_) => return Err(Refusal::UNKNOWN_SID),
        }
        let limits = Limits { bytes: self.config.max_payload, packets: self.config.packets_per_payload };
        let packets = self.revision.decode_body(body, limits).map_err(|_| {
            self.finish(CloseReason::ParseError);
            Refusal::BAD_REQUEST
        })?;
        packets.into_iter().try_for_each(|packet| self.handle_packet(packet, now)).map_err(|()| Refusal::BAD_REQUEST)
    }

    /// Handles a POST whose body was incomplete or too large. The session stays open.
    pub fn handle_post_aborted(&mut self) {
        self.polling.end_post();
    }

    /// Handles a WebSocket that was opened with this session's id, which starts an upgrade from polling.
    ///
    /// # Errors
    /// The session cannot be upgraded and is unchanged. Close the WebSocket immediately.
    pub fn handle_websocket_opened(&mut self, now: Instant) -> Result<(), UpgradeRefused> {
        match self.phase {
            Phase::Open => {}
            Phase::Graceful(_) | Phase::Closing(..) | Phase::Closed(_) => return Err(UpgradeRefused::Closed),
        }
        if self.has_websocket() {
            return Err(UpgradeRefused::Occupied);
        }
        if !self.config.websocket_upgrade {
            return Err(UpgradeRefused::Disabled);
        }
        self.candidate = Some(Box::new(Candidate::new(now, self.config.upgrade_timeout)));
        Ok(())
    }

    /// Handles one WebSocket message: a packet in text form, or binary data.
    pub fn handle_websocket_packet(&mut self, message: Message, now: Instant) {
        match (&self.phase, self.transport) {
            (Phase::Open | Phase::Graceful(_), Transport::WebSocket) => {}
            (Phase::Open | Phase::Graceful(_) | Phase::Closing(..), Transport::Polling) => {
                self.handle_candidate_packet(&message, now);
                return self.send_close_unless_upgrading(now);
            }
            (Phase::Closing(..), Transport::WebSocket) | (Phase::Closed(_), _) => return,
        }
        let Ok(packet) = self.revision.decode_frame(message) else { return self.finish(CloseReason::ParseError) };
        // An error has already closed the session, and there is no request to respond to.
        let _ = self.handle_packet(packet, now);
    }

    /// Handles the end of the session's WebSocket. `clean` is true if there was a closing handshake.
    pub fn handle_websocket_closed(&mut self, clean: bool, now: Instant) {
        self.candidate = None;
        if self.transport == Transport::WebSocket {
            self.end(if clean { CloseReason::TransportClose } else { CloseReason::TransportError });
        }
        self.send_close_unless_upgrading(now);
    }

    /// Runs the timers that are due at `now`. Calling it early or twice is harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        match &self.phase {
            Phase::Open => {}
            Phase::Graceful(close) if close.deadline(self.polling.open_posts > 0) <= now => {
                return self.end_graceful_close(true, now);
            }
            Phase::Graceful(_) => {}
            Phase::Closing(reason, deadline) if **deadline <= now => return self.finish(*reason),
            Phase::Closing(..) | Phase::Closed(_) => return,
        }
        if self.candidate.as_ref().is_some_and(|candidate| candidate.is_late(now)) {
            self.drop_candidate();
        }
        self.release_poll_for_candidate(now);
        if self.is_closing_gracefully() {
            self.send_close_unless_upgrading(now);
        } else {
            self.run_heartbeat(now);
        }
    }

    /// When `handle_timeout` is due next; `None` once closed.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let own = match &self.phase {
            Phase::Open => self.heartbeat.poll_timeout(),
            Phase::Graceful(close) => close.deadline(self.polling.open_posts > 0),
            Phase::Closing(_, deadline) => return Some(**deadline),
            Phase::Closed(_) => return None,
        };
        Some(self.candidate.as_ref().map_or(own, |it| own.min(it.poll_timeout(self.polling.has_idle_poll()))))
    }

    /// The current transport.
    pub fn transport(&self) -> Transport {
        self.transport
    }

    /// Sends one message, or drops it after `close`. The caller applies backpressure using `buffered_bytes`.
    pub fn send(&mut self, message: Message) {
        self.emit_bounded(Packet::Message(message));
    }

    /// Sends a message whose first bytes equal `start`, which other sessions may hold too. While the message waits for
    /// a poll, the session keeps `start` and a copy of only the rest. A message that begins otherwise is kept whole.
    pub fn send_sharing(&mut self, message: Message, start: &Bytes) {
        self.emit_bounded(Queued::sharing(message, start));
    }

    /// The memory used by packets that wait for a poll, in bytes.
    pub fn buffered_bytes(&self) -> usize {
        self.polling.memory()
    }

    /// Closes the session from the server side, and drops received messages that the driver has not yet taken.
    ///
    /// Depending on `reason`, a polling client has `polling_close_wait` to fetch the buffered packets and a close
    /// packet. A client whose upgrade probe was answered has stopped polling, so it may finish the upgrade and receive
    /// the buffered packets on the WebSocket.
    pub fn close(&mut self, reason: CloseReason, now: Instant) {
        self.outputs.retain(|output| !matches!(output, Output::Message(_)));
        match (&self.phase, self.transport) {
            (Phase::Open, Transport::Polling) if reason.lets_client_poll() => {
                if !self.candidate.as_deref().is_some_and(Candidate::is_probed) {
                    self.drop_candidate();
                }
                self.emit(Packet::Close);
                self.phase = Phase::Closing(reason, Box::new(now + self.config.polling_close_wait));
            }
            (Phase::Open, Transport::Polling | Transport::WebSocket) => self.finish(reason),
            (Phase::Graceful(_), _) => self.end_graceful_close(reason.lets_client_poll(), now),
            (Phase::Closing(..) | Phase::Closed(_), Transport::Polling | Transport::WebSocket) => {}
        }
    }

    /// Whether the session has ended. False while a closing session waits for its last poll.
    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    /// The close reason, from when the session ends until `poll_output` returns `Output::Closed`.
    pub fn closed_for(&self) -> Option<CloseReason> {
        self.outputs.iter().find_map(|output| if let Output::Closed(reason) = output { Some(*reason) } else { None })
    }

    /// Returns the next I/O action that the caller must perform.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty()
            && let Some(body) = self.polling.take_response(self.revision, self.config.max_payload)
        {
            match &mut self.phase {
                &mut Phase::Closing(reason, _) if self.polling.is_empty() => self.finish(reason),
                Phase::Graceful(close) if self.polling.is_empty() && !close.is_upgrading() => {
                    close.note_close_packet_fetched();
                }
                Phase::Open | Phase::Graceful(_) | Phase::Closing(..) | Phase::Closed(_) => {}
            }
            return Some(Output::PollAnswer(body));
        }
        let output = self.outputs.pop_front();
        if output.is_none() {
            // Free the queue's allocation: a node has thousands of idle sessions.
            self.outputs = VecDeque::new();
        }
        output
    }

    fn handle_packet(&mut self, packet: Packet, now: Instant) -> Result<(), ()> {
        if !matches!(packet, Packet::Pong(_)) {
            self.heartbeat.handle_other_packet(now, self.config.ping_timeout);
        }
        match packet {
            // Ignore packets that follow a close packet in the same body.
            _ if self.is_closed() => {}
            Packet::Message(message) => self.outputs.push_back(Output::Message(message)),
            Packet::Pong(_) => self.heartbeat.handle_pong(now, self.config.ping_interval),
            Packet::Close => self.finish(CloseReason::ClientClose),
            Packet::Ping(_) if self.heartbeat.handle_ping(now, &self.config) => {
                self.emit_bounded(Packet::Pong(ByteString::new()));
            }
            Packet::Ping(_) if self.is_tolerant && self.transport == Transport::WebSocket => {}
            Packet::Ping(_) => {
                self.finish(CloseReason::TransportError);
                return Err(());
            }
            // These packets have no meaning from a client here. The reference server also ignores them.
            Packet::Open(_) | Packet::Upgrade | Packet::Noop => {}
        }
        Ok(())
    }

    fn handle_candidate_packet(&mut self, message: &Message, now: Instant) {
        // If no upgrade is in progress, this message comes from a WebSocket that is already being closed.
        let Some(candidate) = &mut self.candidate else { return };
        match candidate.handle_packet(message, now) {
            Step::Reply(packet) => {
                self.outputs.push_back(Output::WebSocket(packet));
                self.release_poll_for_candidate(now);
            }
            Step::Switch => self.switch(),
            Step::Refuse => self.drop_candidate(),
        }
    }

    /// Once the client's upgrade probe is answered, completes an idle poll with a noop so that the client can pause
    /// polling. A poll that has messages to return completes anyway.
    fn release_poll_for_candidate(&mut self, now: Instant) {
        if self.polling.has_idle_poll() && self.candidate.as_mut().is_some_and(|candidate| candidate.releases_poll(now))
        {
            self.release_poll(&Packet::Noop);
        }
    }

    fn switch(&mut self) {
        self.candidate = None;
        self.transport = Transport::WebSocket;
        self.release_poll(&Packet::Noop);
        self.outputs.push_back(Output::Upgraded);
        let buffered = self.polling.take_buffer().filter(|packet| *packet != Packet::Close);
        self.outputs.extend(buffered.map(Output::WebSocket));
        if let Phase::Closing(reason, _) = self.phase {
            self.finish(reason);
        }
    }

    fn drop_candidate(&mut self) {
        if self.candidate.take().is_some() {
            self.outputs.push_back(Output::CloseWebSocket(None));
        }
    }

    /// Sends a packet on the current transport.
    fn emit(&mut self, packet: impl Into<Queued>) {
        match self.transport {
            Transport::Polling => self.polling.push(packet),
            Transport::WebSocket => self.outputs.push_back(Output::WebSocket(packet.into().into_packet())),
        }
    }

    /// Sends a packet, or closes the session as a slow consumer if the polling buffer is full. Used for packets whose
    /// number is unbounded. Does nothing behind the close packet or frame.
    fn emit_bounded(&mut self, packet: impl Into<Queued>) {
        match &self.phase {
            Phase::Open => {}
            Phase::Graceful(close) if close.is_upgrading() => {}
            Phase::Graceful(_) | Phase::Closing(..) | Phase::Closed(_) => return,
        }
        if self.is_buffered_beyond(BUFFERED_BYTES_MAX) {
            self.finish(CloseReason::SlowConsumer);
        } else {
            self.emit(packet);
        }
    }

    fn has_websocket(&self) -> bool {
        self.transport == Transport::WebSocket || self.candidate.is_some()
    }

    /// Checks that the session can accept a polling request.
    fn admit_request(&self) -> Result<(), Refusal> {
        match (&self.phase, self.transport) {
            (Phase::Closed(_), Transport::Polling | Transport::WebSocket) => Err(Refusal::UNKNOWN_SID),
            (Phase::Open | Phase::Graceful(_) | Phase::Closing(..), Transport::WebSocket) => Err(Refusal::BAD_REQUEST),
            (Phase::Open | Phase::Graceful(_) | Phase::Closing(..), Transport::Polling) => Ok(()),
        }
    }

    /// Ends the session immediately: completes the pending poll, and closes the WebSocket.
    fn finish(&mut self, reason: CloseReason) {
        self.release_poll(if reason == CloseReason::ClientClose { &Packet::Noop } else { &Packet::Close });
        if self.has_websocket() {
            self.outputs.push_back(Output::CloseWebSocket(reason.websocket_code()));
        }
        self.end(reason);
    }

    /// The final step of every close. A session that was already closing keeps its original reason.
    fn end(&mut self, reason: CloseReason) {
        let reason = match &self.phase {
            Phase::Open => reason,
            Phase::Graceful(close) => close.reason(),
            Phase::Closing(first, _) => *first,
            Phase::Closed(_) => return,
        };
        self.phase = Phase::Closed(std::mem::take(&mut self.polling).into_buffer());
        self.candidate = None;
        self.outputs.push_back(Output::Closed(reason));
    }
}

#[cfg(test)]
mod tests;
