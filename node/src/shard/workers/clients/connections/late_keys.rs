//! The routing keys that a connection has got after its handshake, and what its moves between their workers need.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use crate::worker::route::{RouteKey, rules::AckRules};

/// The most keys that a connection holds at its worker. The worker remembers an older one as an idle key.
const KEYS_MAX: usize = 8;
/// The most bytes of a key's text that are kept.
const TEXT_BYTES_MAX: usize = 128;
/// The most events of a connection whose acks can still bring a key.
const ACKS_MAX: usize = 1_024;
/// Moves that follow each other within this time form a series.
const SERIES_GAP: Duration = Duration::from_secs(10);
/// After this many moves in a series, each waits for [`MOVE_INTERVAL`].
const SERIES_FREE_MOVES: u32 = 10;
const MOVE_INTERVAL: Duration = Duration::from_millis(200);

struct PendingAck {
    namespace: ByteString,
    id: u64,
    rules: AckRules,
}

/// The last move, and the series that it ends.
#[derive(Clone, Copy)]
struct LastMove {
    at: Instant,
    from: Option<RouteKey>,
    count: u32,
    /// It went back to the key that the move before it had left.
    is_return: bool,
}

#[derive(Default)]
pub(crate) struct LateKeys {
    /// Oldest first, each with its text if that is known.
    keys: Vec<(RouteKey, ByteString)>,
    /// Its worker has made one of those for it.
    has_made_key: bool,
    /// The rooms from before the first key of an event, each with its namespace. Only these move with the connection,
    /// because the later ones belong to what its worker has in memory.
    first_rooms: Option<Vec<(ByteString, ByteString)>>,
    /// Its first key is that of a recovered session, whose first rooms are unknown.
    is_recovered: bool,
    /// The connection's input waits while a task looks for the worker of a key.
    is_waiting: bool,
    last_move: Option<LastMove>,
    acks: VecDeque<PendingAck>,
}

/// Keys.
impl LateKeys {
    pub(crate) fn keys(&self) -> impl Iterator<Item = RouteKey> {
        self.keys.iter().map(|(key, _)| *key)
    }

    pub(crate) fn texts(&self) -> impl Iterator<Item = &ByteString> {
        self.keys.iter().map(|(_, text)| text).filter(|text| !text.is_empty())
    }

    /// Adds a key. Returns the oldest one other than `route`, if the connection must give that up.
    pub(crate) fn insert(&mut self, key: RouteKey, text: &str, route: Option<RouteKey>) -> Option<RouteKey> {
        self.retain(|other| other != key);
        self.keys.push((key, if text.len() <= TEXT_BYTES_MAX { text.into() } else { ByteString::new() }));
        let oldest = self.keys().position(|key| Some(key) != route).filter(|_| self.keys.len() > KEYS_MAX)?;
        Some(self.keys.remove(oldest).0)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(RouteKey) -> bool) {
        self.keys.retain(|(key, _)| keep(*key));
    }

    pub(crate) fn has_made_key(&self) -> bool {
        self.has_made_key
    }

    pub(crate) fn note_made_key(&mut self) {
        self.has_made_key = true;
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.is_waiting = is_waiting;
    }
}

/// Moves.
impl LateKeys {
    /// Whether an event has given the connection a key.
    pub(crate) fn has_first_rooms(&self) -> bool {
        self.first_rooms.is_some()
    }

    /// Only the first call counts.
    pub(crate) fn set_first_rooms(&mut self, rooms: Vec<(ByteString, ByteString)>) {
        self.first_rooms.get_or_insert(rooms);
    }

    pub(crate) fn is_recovered(&self) -> bool {
        self.is_recovered
    }

    pub(crate) fn note_recovered(&mut self) {
        self.is_recovered |= self.first_rooms.is_none();
    }

    /// Takes the rooms that have turned out to belong to a key from the first ones.
    pub(crate) fn drop_first_rooms(&mut self, belongs_to_key: impl Fn(&str) -> bool) {
        if let Some(rooms) = &mut self.first_rooms {
            rooms.retain(|(_, room)| !belongs_to_key(room));
        }
    }

    /// Whether a socket stays in this room when the connection moves to the worker of another key.
    pub(crate) fn carries(&self, namespace: &str, room: &str) -> bool {
        self.first_rooms.as_ref().is_none_or(|rooms| rooms.iter().any(|it| it.0 == namespace && it.1 == room))
    }

    /// The earliest time for the next move, if the connection has to wait for that.
    pub(crate) fn next_move(&self, now: Instant) -> Option<Instant> {
        let last = self.last_move.filter(|last| last.count >= SERIES_FREE_MOVES)?;
        Some(last.at + MOVE_INTERVAL).filter(|next| now < *next)
    }

    /// Records a move between two keys. Returns whether the connection is going back and forth between them.
    pub(crate) fn note_move(&mut self, from: Option<RouteKey>, to: RouteKey, now: Instant) -> bool {
        let last = self.last_move.filter(|last| now < last.at + SERIES_GAP);
        let is_return = last.is_some_and(|last| last.from == Some(to));
        let count = last.map_or(1, |last| last.count.saturating_add(1));
        self.last_move = Some(LastMove { at: now, from, count, is_return });
        self.keys.clear();
        self.has_made_key = false;
        is_return && last.is_some_and(|last| last.is_return)
    }
}

/// Acks.
impl LateKeys {
    /// Records an event whose ack `rules` read. Returns false if the oldest such event had to be forgotten.
    pub(crate) fn expect_ack(&mut self, namespace: &str, id: u64, rules: AckRules) -> bool {
        self.acks.push_back(PendingAck { namespace: namespace.into(), id, rules });
        self.acks.len() <= ACKS_MAX || self.acks.pop_front().is_none()
    }

    pub(crate) fn take_ack(&mut self, namespace: &str, id: u64) -> Option<AckRules> {
        let index = self.acks.iter().position(|ack| ack.id == id && ack.namespace == namespace)?;
        self.acks.remove(index).map(|ack| ack.rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    fn key(number: u8) -> RouteKey {
        RouteKey::of(&[number])
    }

    #[test]
    fn the_oldest_key_is_given_up_unless_it_routes_the_connection() {
        let mut late = LateKeys::default();
        let given_up = Vec::from_iter((0..10).filter_map(|number| late.insert(key(number), "", Some(key(0)))));
        assert_eq!(given_up, [key(1), key(2)]);
    }

    #[test]
    fn a_long_series_of_moves_is_paced() {
        let mut late = LateKeys::default();
        let now = clock::now();
        for number in 0..10 {
            assert_eq!(late.next_move(now), None);
            assert!(!late.note_move(Some(key(number)), key(number + 1), now));
        }
        assert_eq!(late.next_move(now), Some(now + MOVE_INTERVAL));
        late.note_move(None, key(0), now + SERIES_GAP);
        assert_eq!(late.next_move(now + SERIES_GAP), None);
    }

    #[test]
    fn two_returns_in_a_row_are_reported() {
        let mut late = LateKeys::default();
        let reports = [0, 1, 0].map(|from| late.note_move(Some(key(from)), key(1 - from), clock::now()));
        assert_eq!(reports, [false, false, true]);
    }
}
