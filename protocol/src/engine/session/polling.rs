//! The long-polling state of a session: packets buffered for the next poll, and the requests in progress.
//!
//! Invariants:
//! - Packets are sent in the order they were queued, and every poll response has at least one packet.
//! - `bytes` is the encoded length of the buffered packets. `memory` adds the per-packet overhead, so that tiny
//!   messages also count against the limit.

use std::collections::VecDeque;

use bytes::Bytes;
use bytestring::ByteString;

use super::{CloseReason, Output, Phase, Session, queued::Queued};
use crate::engine::{Message, Packet, Revision, burst_allowance};

/// The default maximum number of packets per poll response, because python-engineio rejects more than 16. The remaining
/// packets go in the next response.
const PACKETS_PER_RESPONSE: usize = 16;

impl Session {
    /// Lets a response hold more than 16 packets, up to `max_payload` bytes. Otherwise a client receives at most 16
    /// packets per round trip, and cannot keep up with a busy room. Call it only for clients that are known to accept
    /// such responses.
    pub fn allow_long_responses(&mut self) {
        self.polling.long_responses = true;
    }

    /// Ends polling with a noop instead of a close packet, so that the client's next poll fails. This is for clients
    /// that never reconnect after a close packet, which a WebSocket does not receive either.
    pub fn omit_close_packet(&mut self) {
        self.polling.omits_close = true;
    }

    /// Whether more than `limit` bytes, plus the allowance for a burst of large messages, wait for a poll.
    pub fn is_buffered_beyond(&self, limit: usize) -> bool {
        let largest = self.polling.buffer.as_ref().map_or(0, |buffer| buffer.largest);
        self.polling.memory() > limit.saturating_add(burst_allowance(largest))
    }

    /// The memory of each message that waits for a poll: a buffer that other sessions may hold too, and the number of
    /// further bytes.
    pub fn buffered_memory(&self) -> impl Iterator<Item = (&Bytes, usize)> {
        self.polling.buffer.iter().flat_map(|buffer| &buffer.packets).filter_map(Queued::memory)
    }

    /// Handles a poll that the client aborted. Its response may be lost, so the session is closed. After
    /// [`Session::tolerate_violations`] it stays open, and the driver must close it if a response has been lost.
    pub fn handle_get_aborted(&mut self) {
        if std::mem::take(&mut self.polling.get_open) && !self.is_tolerant {
            self.finish(CloseReason::TransportError);
        }
    }

    /// Completes an idle poll with a noop, for when the server cannot keep the request open any longer. The client then
    /// polls again.
    pub fn handle_get_released(&mut self) {
        if self.polling.has_idle_poll() {
            self.release_poll(&Packet::Noop);
        }
    }

    /// After [`Session::tolerate_violations`], completes the pending poll with a noop, so that a new one can take its
    /// place. If this returns `true`, drain the outputs before `handle_get`.
    pub fn release_overlapped_poll(&mut self) -> bool {
        let overlaps = self.is_tolerant && self.polling.get_open;
        if overlaps {
            self.release_poll(&Packet::Noop);
        }
        overlaps
    }

    /// Takes the messages that were waiting for a poll when the session ended. Otherwise they are freed with the session.
    pub fn take_unfetched(&mut self) -> impl Iterator<Item = Message> + use<> {
        let buffer = if let Phase::Closed(buffer) = &mut self.phase { buffer.take() } else { None };
        let packets = buffer.into_iter().flat_map(|buffer| buffer.packets).map(Queued::into_packet);
        packets.filter_map(|packet| if let Packet::Message(message) = packet { Some(message) } else { None })
    }

    /// Completes the pending poll, if any, with `packet` instead of the buffered packets.
    pub(super) fn release_poll(&mut self, packet: &Packet) {
        if std::mem::take(&mut self.polling.get_open) {
            let packet = as_sent(packet, self.polling.omits_close);
            self.outputs.push_back(Output::PollAnswer(self.revision.encode_body([packet])));
        }
    }
}

fn as_sent(packet: &Packet, omits_close: bool) -> &Packet {
    if omits_close && matches!(packet, Packet::Close) { &Packet::Noop } else { packet }
}

#[derive(Default)]
pub(super) struct Polling {
    /// Boxed and allocated on first use, because a WebSocket session has none.
    buffer: Option<Box<Buffer>>,
    long_responses: bool,
    omits_close: bool,
    pub(super) get_open: bool,
    pub(super) open_posts: u8,
}

#[derive(Default)]
pub(super) struct Buffer {
    packets: VecDeque<Queued>,
    bytes: usize,
    /// The encoded length of the largest packet since the buffer was last empty.
    largest: usize,
}

impl Polling {
    pub(super) fn end_post(&mut self) {
        self.open_posts = self.open_posts.saturating_sub(1);
    }

    pub(super) fn push(&mut self, packet: impl Into<Queued>) {
        let packet = packet.into();
        let (buffer, length) = (self.buffer.get_or_insert_default(), packet.encoded_len());
        buffer.largest = if buffer.packets.is_empty() { length } else { buffer.largest.max(length) };
        buffer.bytes += length;
        buffer.packets.push_back(packet);
    }

    /// The memory used by the buffered packets, including their queue entries.
    pub(super) fn memory(&self) -> usize {
        self.buffer.as_ref().map_or(0, |buffer| buffer.bytes + buffer.packets.len() * size_of::<Queued>())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.as_ref().is_none_or(|buffer| buffer.packets.is_empty())
    }

    /// Whether a poll is pending and the buffer is empty.
    pub(super) fn has_idle_poll(&self) -> bool {
        self.get_open && self.is_empty()
    }

    /// Builds the response to the pending poll; `None` if no poll is pending or the buffer is empty.
    pub(super) fn take_response(&mut self, revision: Revision, max_bytes: usize) -> Option<ByteString> {
        let buffer = self.buffer.as_deref_mut().filter(|buffer| self.get_open && !buffer.packets.is_empty())?;
        self.get_open = false;
        // The close packet gets a response of its own. The JavaScript client handles it at once but dispatches events a
        // tick later: it would buffer them without advancing its offset, and receive them again on recovery.
        let before_close = buffer.packets.iter().take_while(|packet| !packet.is_close());
        let mut bytes = 0;
        let fitting = before_close.enumerate().take_while(|(index, packet)| {
            bytes += packet.encoded_len() + 1;
            *index < PACKETS_PER_RESPONSE || (self.long_responses && bytes <= max_bytes)
        });
        let count = fitting.count().max(1);
        let packets: Vec<Packet> = buffer.packets.drain(..count).map(Queued::into_packet).collect();
        buffer.bytes -= packets.iter().map(Packet::encoded_len).sum::<usize>();
        Some(revision.encode_body(packets.iter().map(|packet| as_sent(packet, self.omits_close))))
    }

    pub(super) fn into_buffer(self) -> Option<Box<Buffer>> {
        self.buffer
    }

    /// Takes all buffered packets, oldest first.
    pub(super) fn take_buffer(&mut self) -> impl Iterator<Item = Packet> + use<> {
        self.buffer.take().into_iter().flat_map(|buffer| buffer.packets).map(Queued::into_packet)
    }
}
