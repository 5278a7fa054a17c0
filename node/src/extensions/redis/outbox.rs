//! The queue of commands to be sent to Redis.
//!
//! Invariants:
//! - Queued messages are bounded in bytes. Beyond the bound, the oldest is dropped.
//! - Urgent commands are sent first, and are discarded when the connection breaks, because they would be stale.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use super::resp::put_command;

/// The target size of one write to Redis.
const BATCH_BYTES: usize = 64 * 1024;

/// The kind of a sent command, which determines how its reply is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A message that a client published. It holds the encoded command, for resending.
    Message(Bytes),
    /// An election message or a response to a server's request.
    Urgent,
    /// A health check of the connection.
    Check,
}

impl Kind {
    /// The encoded command of a `Kind::Message`; `None` for other kinds.
    pub(crate) fn into_message(self) -> Option<Bytes> {
        if let Kind::Message(command) = self { Some(command) } else { None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    urgent: VecDeque<Bytes>,
    messages: VecDeque<Bytes>,
    /// The total size of `messages`.
    bytes: usize,
    urgent_bytes: usize,
}

impl Outbox {
    /// Adds a message; returns how many older ones were dropped to stay within `bytes_max`.
    pub(crate) fn push(&mut self, args: &[&[u8]], bytes_max: usize) -> u64 {
        let command = command(args);
        self.bytes += command.len();
        self.messages.push_back(command);
        let mut dropped = 0;
        while self.bytes > bytes_max
            && self.messages.len() > 1
            && let Some(oldest) = self.messages.pop_front()
        {
            self.bytes -= oldest.len();
            dropped += 1;
        }
        dropped
    }

    /// Adds a time-sensitive command, which is sent before all messages.
    pub(crate) fn push_urgent(&mut self, args: &[&[u8]]) {
        let command = command(args);
        self.urgent_bytes += command.len();
        self.urgent.push_back(command);
    }

    /// Puts undelivered messages back at the front of the queue.
    pub(crate) fn put_back(&mut self, messages: Vec<Bytes>) {
        for command in messages.into_iter().rev() {
            self.bytes += command.len();
            self.messages.push_front(command);
        }
    }

    /// Takes the next batch of encoded commands and their kinds. Both are empty if nothing is queued.
    pub(crate) fn take(&mut self) -> (BytesMut, Vec<Kind>) {
        let (mut batch, mut kinds) = (BytesMut::new(), Vec::new());
        while batch.len() < BATCH_BYTES {
            let (command, kind) = if let Some(command) = self.urgent.pop_front() {
                self.urgent_bytes -= command.len();
                (command, Kind::Urgent)
            } else if let Some(command) = self.messages.pop_front() {
                self.bytes -= command.len();
                (command.clone(), Kind::Message(command))
            } else {
                break;
            };
            batch.put_slice(&command);
            kinds.push(kind);
        }
        (batch, kinds)
    }

    /// Discards the urgent commands after the connection has broken.
    pub(crate) fn clear_urgent(&mut self) {
        self.urgent.clear();
        self.urgent_bytes = 0;
    }

    pub(crate) fn urgent_bytes(&self) -> usize {
        self.urgent_bytes
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.messages.is_empty()
    }
}

fn command(args: &[&[u8]]) -> Bytes {
    let mut command = BytesMut::with_capacity(args.iter().map(|word| word.len() + 16).sum::<usize>() + 16);
    put_command(&mut command, args);
    command.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 1 << 20;

    #[test]
    fn a_full_queue_drops_the_oldest_and_urgent_commands_go_first() {
        let mut outbox = Outbox::default();
        let large = vec![b'x'; BYTES_MAX / 4];
        let dropped: u64 = (b'0'..b'6').map(|name| outbox.push(&[&[name], &large], BYTES_MAX)).sum();
        assert_eq!(dropped, 3);
        assert!(outbox.bytes() <= BYTES_MAX);
        outbox.push_urgent(&[b"now"]);
        let (batch, kinds) = outbox.take();
        assert!(matches!(kinds[..], [Kind::Urgent, Kind::Message(_)]));
        assert!(batch.starts_with(b"*1\r\n$3\r\nnow\r\n*2\r\n$1\r\n3\r\n"), "{:?}", &batch[..40]);
        outbox.push_urgent(&[b"late"]);
        outbox.clear_urgent();
        assert!(matches!(outbox.take().1[..], [Kind::Message(_)]));
        assert_eq!((outbox.push(&[&large], 1), outbox.is_empty()), (1, false), "the newest message is always kept");
    }
}
