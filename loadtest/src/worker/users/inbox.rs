//! The events that arrived before the `wait` that may need them.
//!
//! A full inbox drops the oldest events with the new event's name first, so that a frequent event does not displace a
//! rare one. The newest event of each name stays whatever its size, for up to [`NAMES_MAX`] names.

use std::collections::VecDeque;

/// The bytes that the inboxes of one worker share equally.
const WORKER_BYTES: usize = 32 << 20;
/// The least and the most bytes of one inbox.
const USER_BYTES: (usize, usize) = (2 << 10, 256 << 10);
/// The approximate memory of an entry besides its packet.
const ENTRY_BYTES: usize = 96;
/// The most events with different names in a full inbox.
const NAMES_MAX: usize = 16;

/// The names and packets of one user's events, oldest first.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    events: VecDeque<(Box<str>, Box<[u8]>)>,
    bytes: usize,
    has_dropped: bool,
}

impl Inbox {
    /// Keeps an event of one of the worker's `users`.
    pub(super) fn push(&mut self, name: &str, packet: &[u8], users: usize) {
        let limit = (WORKER_BYTES / users.max(1)).clamp(USER_BYTES.0, USER_BYTES.1);
        self.bytes += packet.len() + ENTRY_BYTES;
        while self.bytes > limit {
            let same = self.events.iter().position(|(other, _)| **other == *name);
            let repeated = || {
                let names = || self.events.iter().map(|(name, _)| name);
                names().position(|name| names().filter(|other| *other == name).nth(1).is_some())
            };
            let Some(oldest) = same.or_else(repeated).or((self.events.len() >= NAMES_MAX).then_some(0)) else { break };
            self.remove(oldest);
            self.has_dropped = true;
        }
        self.events.push_back((name.into(), packet.into()));
    }

    /// The position of the oldest packet that `fits`.
    pub(super) fn position(&self, fits: impl Fn(&[u8]) -> bool) -> Option<usize> {
        self.events.iter().position(|(_, packet)| fits(packet))
    }

    pub(super) fn remove(&mut self, position: usize) -> Option<Box<[u8]>> {
        let (_, packet) = self.events.remove(position)?;
        self.bytes -= packet.len() + ENTRY_BYTES;
        Some(packet)
    }

    /// Whether an event was dropped for lack of space.
    pub(super) fn has_dropped(&self) -> bool {
        self.has_dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_event_is_bounded_and_does_not_displace_a_rare_one() {
        let mut inbox = Inbox::default();
        inbox.push("welcome", b"first", 100_000);
        (0..1000).for_each(|_| inbox.push("tick", b"1", 100_000));
        inbox.push("state", &[0; 200], 100_000);
        assert!(inbox.has_dropped() && inbox.bytes <= USER_BYTES.0);
        assert_eq!(inbox.position(|packet| packet == b"first"), Some(0));
    }
}
