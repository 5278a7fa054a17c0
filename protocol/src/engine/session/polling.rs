//! The polling side of a session: what waits for the next poll, and which requests are open.
//!
//! Invariants: packets leave in the order they came; an open poll is only ever answered with at least one packet;
//! `bytes` is the content of all buffered packets, and `memory` what they cost: the smallest message has its price too.

use std::{collections::VecDeque, time::Instant};

use bytestring::ByteString;

use super::{CloseReason, Output, Session};
use crate::engine::{Packet, Revision};

/// python-engineio refuses an answer of more than 16 packets; what is left goes out by the next poll.
const PACKETS_PER_ANSWER: usize = 16;

impl Session {
    /// The client gave up its open poll: what the answer would have held is lost, so the session is closed.
    pub fn handle_get_aborted(&mut self, _now: Instant) {
        if std::mem::take(&mut self.polling.get_open) {
            self.finish(CloseReason::TransportError);
        }
    }

    /// Whoever carries the open poll cannot wait any longer: it is answered, if by saying nothing, and the client asks again.
    pub fn handle_get_released(&mut self) {
        if self.polling.has_idle_poll() {
            self.release_poll(&Packet::Noop);
        }
    }

    /// Answers the open poll, if there is one, with this packet instead of the buffer.
    pub(super) fn release_poll(&mut self, packet: &Packet) {
        if std::mem::take(&mut self.polling.get_open) {
            self.outputs.push_back(Output::PollAnswer(self.revision.encode_body([packet])));
        }
    }
}

#[derive(Default)]
pub(super) struct Polling {
    buffer: VecDeque<Packet>,
    bytes: usize,
    pub(super) get_open: bool,
    pub(super) post_open: bool,
}

impl Polling {
    pub(super) fn push(&mut self, packet: Packet) {
        self.bytes += packet.encoded_len();
        self.buffer.push_back(packet);
    }

    /// Bytes that the buffered packets take, each with its place in the queue.
    pub(super) fn memory(&self) -> usize {
        self.bytes + self.buffer.len() * size_of::<Packet>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Whether a poll waits and there is nothing to answer it with.
    pub(super) fn has_idle_poll(&self) -> bool {
        self.get_open && self.is_empty()
    }

    /// The answer to the open poll, if there is one and something to say.
    pub(super) fn take_answer(&mut self, revision: Revision) -> Option<ByteString> {
        if !self.get_open || self.buffer.is_empty() {
            return None;
        }
        self.get_open = false;
        // The close packet gets a response of its own. The JavaScript client handles it at once but dispatches events a
        // tick later: it would buffer them without advancing its offset, and receive them again on recovery.
        let before_close = self.buffer.iter().take(PACKETS_PER_ANSWER).take_while(|packet| **packet != Packet::Close);
        let count = before_close.count().max(1);
        let body = revision.encode_body(self.buffer.iter().take(count));
        self.bytes -= self.buffer.drain(..count).map(|packet| packet.encoded_len()).sum::<usize>();
        Some(body)
    }

    /// Everything that did not leave by a poll, oldest first.
    pub(super) fn take_buffer(&mut self) -> VecDeque<Packet> {
        self.bytes = 0;
        std::mem::take(&mut self.buffer)
    }
}
