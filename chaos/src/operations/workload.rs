//! The messages of a run: how many, in which rooms, and with which bodies.
//!
//! Invariant: a body is a function of its room and sequence number. It is a slice of one random text, so making a body
//! is a copy and checking it is a comparison, also in a debug build.

use fastrand::Rng;

/// The default number of rooms.
const ROOMS: usize = 1_000;
/// The number of positions in the random text at which a body can start.
const STARTS: usize = 1 << 20;
/// The body size of most messages published after the initial history.
const SMALL_BODY: usize = 200;
/// After the initial history, one message in `body_bytes / LARGE_BYTES_PER_MESSAGE` has a full-size body. That adds
/// about this many bytes to the mean size, so the history grows slowly.
const LARGE_BYTES_PER_MESSAGE: usize = 2_000;

/// Defines the messages of a run. Rooms are numbered from 0, and so are the messages of each room. The initial history
/// (the *fill*) is written to the rooms round-robin.
pub(super) struct Workload {
    rooms: usize,
    fill_messages: usize,
    body_bytes: usize,
    text: String,
}

impl Workload {
    /// Creates a workload whose initial history has `history_bytes` in bodies of `body_bytes`, or more if a room would
    /// otherwise stay empty.
    pub(super) fn new(history_bytes: usize, body_bytes: usize, rooms: Option<usize>) -> Workload {
        const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let messages = history_bytes / body_bytes;
        let rooms = rooms.unwrap_or(messages.clamp(1, ROOMS));
        let mut rng = Rng::with_seed(0);
        let letter = |_| char::from(rng.choice(LETTERS).copied().unwrap_or(b'A'));
        let text = (0..STARTS + body_bytes).map(letter).collect();
        Workload { rooms, fill_messages: messages.max(rooms), body_bytes, text }
    }

    pub(super) fn rooms(&self) -> usize {
        self.rooms
    }

    pub(super) fn fill_messages(&self) -> usize {
        self.fill_messages
    }

    pub(super) fn fill_bytes(&self) -> u64 {
        self.fill_messages as u64 * self.body_bytes as u64
    }

    /// The size of each message body in the initial history.
    pub(super) fn body_bytes(&self) -> usize {
        self.body_bytes
    }

    /// Whether this message belongs to the initial history.
    pub(super) fn is_fill(&self, room: usize, sequence: usize) -> bool {
        sequence.saturating_mul(self.rooms).saturating_add(room) < self.fill_messages
    }

    /// The body of a message. It needs no escaping in JSON.
    pub(super) fn body(&self, room: usize, sequence: usize) -> &str {
        let mut rng = Rng::with_seed((room as u64) << 32 ^ sequence as u64);
        let start = rng.usize(..STARTS);
        let large = rng.usize(..(self.body_bytes / LARGE_BYTES_PER_MESSAGE).max(1)) == 0;
        let length = if large || self.is_fill(room, sequence) { self.body_bytes } else { SMALL_BODY };
        &self.text[start..start + length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fill_has_the_requested_size_and_leaves_no_room_empty() {
        let workload = Workload::new(1_000_000, 10_000, Some(7));
        let messages = (0..7).flat_map(|room| (0..100).map(move |sequence| (room, sequence)));
        let fill = messages.filter(|(room, sequence)| workload.is_fill(*room, *sequence));
        assert_eq!(fill.map(|(room, sequence)| workload.body(room, sequence).len()).sum::<usize>(), 1_000_000);
        assert!(Workload::new(1_000, 200, Some(50)).is_fill(49, 0));
    }

    #[test]
    fn bodies_differ_between_rooms_and_between_messages() {
        let workload = Workload::new(10_000, 200, Some(2));
        assert_ne!(workload.body(0, 1), workload.body(1, 1));
        assert_ne!(workload.body(0, 1), workload.body(0, 2));
    }
}
