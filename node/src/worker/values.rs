//! The stored form of the events of `replay.retain`, and what all threads share about them.
//!
//! The newest event of a name in a room is its *value*, and is stored in a hidden room, its *log*. Writes can reach the
//! log in any order. Each therefore has a *stamp*, which is the cluster's time at which its node received the event,
//! and a log keeps its last few writes. The value is the one with the highest stamp.
//!
//! Invariant: the cluster's time is that of its fastest clock, and never goes back on a node.

pub(crate) mod seen;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{room::RoomKey, slot::Publish, wire::message::Frame};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use xxhash_rust::xxh3::xxh3_64;

use self::seen::Seen;
use super::PUBLISH_ID_PREFIX;
use crate::{policy::value_log, runtime::clock};

/// The most bytes of a node's writes that are not committed yet.
pub(crate) const PENDING_BYTES: usize = 16 << 20;
/// What a write is charged in addition to its event.
const WRITE_BYTES: usize = 512;
/// The prefix of the entry in `except` that holds a stamp and an event's key. It has the form of the mesh's tags, so it
/// excepts no socket on any release. It must not change, because it is stored.
const TAG: &str = "\0V.";
/// The longest delay of a write. If one with a lower stamp is stored even later, the clocks were set back.
const DELAY_MS_MAX: u64 = 60_000;

/// Identifies a worker's or an emitter's broadcast on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EventKey(u64);

impl EventKey {
    pub(crate) fn of_publish(id: &str) -> EventKey {
        EventKey(xxh3_64(id.as_bytes()) | 1)
    }

    /// For a broadcast without an id. An equal event has the same key.
    pub(crate) fn of_content(frames: &[u8]) -> EventKey {
        EventKey(xxh3_64(frames) & !1)
    }

    fn is_unique(self) -> bool {
        self.0 & 1 == 1
    }
}

/// Orders a write among the others of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) time_us: u64,
    /// Absent for an event of the HTTP API or the Redis bridge, which only the nodes with members receive.
    pub(crate) event: Option<EventKey>,
}

impl Stamp {
    /// The stamp of a stored write. One of 0.7.0 has none, and gets the time at which its owner stored it.
    pub(crate) fn of(frame: &Frame) -> Stamp {
        Stamp::stored_in(frame).unwrap_or_else(|| Stamp {
            time_us: frame.time_ms.saturating_mul(1_000),
            event: frame.id.starts_with(PUBLISH_ID_PREFIX).then(|| EventKey::of_publish(&frame.id)),
        })
    }

    fn stored_in(frame: &Frame) -> Option<Stamp> {
        let (time, event) = frame.except.iter().find_map(|name| name.strip_prefix(TAG))?.split_once('.')?;
        let event = u64::from_str_radix(event, 16).ok().map(EventKey);
        Some(Stamp { time_us: u64::from_str_radix(time, 16).ok()?, event })
    }

    fn tag(self) -> ByteString {
        let event = self.event.map(|key| format!("{:x}", key.0)).unwrap_or_default();
        format!("{TAG}{:x}.{event}", self.time_us).into()
    }
}

/// The write that holds the value, among the last writes of a log, which are given oldest first.
pub(crate) fn newest(frames: &[Arc<Frame>]) -> Option<&Arc<Frame>> {
    frames.iter().reduce(|earlier, later| {
        let stamps = Stamp::stored_in(earlier).zip(Stamp::stored_in(later));
        let is_late = stamps.is_some_and(|(earlier, later)| later.time_us < earlier.time_us);
        if is_late && later.time_ms.saturating_sub(earlier.time_ms) <= DELAY_MS_MAX { earlier } else { later }
    })
}

/// Whether a write leaves its room without a value.
pub(crate) fn is_removal(frame: &Frame) -> bool {
    frame.payload.is_empty()
}

/// An event that becomes a room's value.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    /// The id of a worker's publish, or empty.
    pub(crate) id: ByteString,
    pub(crate) except: Vec<ByteString>,
    pub(crate) payload: Bytes,
}

/// A new value for a log, or the removal of its value.
#[derive(Debug)]
pub(crate) struct Write {
    log: RoomKey,
    stamp: Stamp,
    content: Option<Content>,
    /// The idempotency key of an event of the HTTP API or the Redis bridge, or empty. The log must receive it even if
    /// the value is never stored, because only the log can tell that a repeated publish is not the newest event.
    key: ByteString,
    /// Its part of [`PENDING_BYTES`].
    _share: Arc<OwnedSemaphorePermit>,
}

impl Write {
    /// `share` must cover [`Write::bytes`].
    pub(crate) fn new(log: RoomKey, stamp: Stamp, content: Option<Content>, share: Arc<OwnedSemaphorePermit>) -> Write {
        Write { log, stamp, content, key: ByteString::new(), _share: share }
    }

    pub(crate) fn with_key(self, key: ByteString) -> Write {
        Write { key, ..self }
    }

    /// What the log must still receive of a write that a newer one has replaced: a removal with its idempotency key.
    pub(crate) fn into_key(mut self) -> Option<Publish> {
        self.make_removal();
        (!self.key.is_empty()).then(|| self.message())
    }

    pub(crate) fn bytes(content: Option<&Content>) -> usize {
        WRITE_BYTES + content.map_or(0, |content| content.payload.len())
    }

    pub(crate) fn log(&self) -> &RoomKey {
        &self.log
    }

    pub(crate) fn time_us(&self) -> u64 {
        self.stamp.time_us
    }

    pub(crate) fn is_removal(&self) -> bool {
        self.content.is_none()
    }

    pub(crate) fn make_removal(&mut self) {
        self.content = None;
    }

    /// The message that stores this write. A removal excepts the room itself, so that 0.7.0 sends it to no member.
    pub(crate) fn message(&self) -> Publish {
        let Content { id, mut except, payload } = self.content.clone().unwrap_or_else(|| Content {
            id: ByteString::new(),
            except: Vec::from_iter(value_log::parse(self.log.room()).map(|(_, room)| room.into())),
            payload: Bytes::new(),
        });
        except.insert(0, self.stamp.tag());
        let id = if self.key.is_empty() { id } else { self.key.clone() };
        Publish { room: self.log.clone(), flags: 0, id, from: ByteString::new(), except, payload }
    }
}

/// The cluster's time, the budget of the writes, and the last event for each log.
#[derive(Debug)]
pub(crate) struct Values {
    /// How far the cluster's time is ahead of this node's clock.
    lead_us: AtomicU64,
    last_us: AtomicU64,
    free: Arc<Semaphore>,
    seen: Mutex<Seen>,
}

impl Default for Values {
    fn default() -> Values {
        let (lead_us, last_us, seen) = Default::default();
        Values { lead_us, last_us, free: Arc::new(Semaphore::new(PENDING_BYTES)), seen }
    }
}

impl Values {
    /// The cluster's time. Each call returns a later one.
    pub(crate) fn now_us(&self) -> u64 {
        let now = clock::wall_us().saturating_add(self.lead_us.load(Relaxed));
        let next = |last: u64| now.max(last.saturating_add(1));
        next(self.last_us.update(Relaxed, Relaxed, next))
    }

    /// Advances the cluster's time to the [`Values::now_us`] that a peer has just sent, if that is ahead.
    pub(crate) fn note_peer_time(&self, time_us: u64) {
        self.lead_us.fetch_max(time_us.saturating_sub(clock::wall_us()), Relaxed);
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    /// The part of [`PENDING_BYTES`] that is not in use.
    pub(crate) fn free(&self) -> &Arc<Semaphore> {
        &self.free
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        PENDING_BYTES - self.free.available_permits()
    }

    /// Creates a write, unless the budget is used up.
    pub(crate) fn try_write(&self, log: RoomKey, stamp: Stamp, content: Option<Content>) -> Option<Write> {
        let bytes = u32::try_from(Write::bytes(content.as_ref()).min(PENDING_BYTES)).ok()?;
        let share = self.free.clone().try_acquire_many_owned(bytes).ok()?;
        Some(Write::new(log, stamp, content, Arc::new(share)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::formats::envelope::tests::frame_of;

    pub(crate) fn log() -> RoomKey {
        value_log::of(&RoomKey::new("/", "final"), "score")
    }

    /// A write of `payload`, or without one a removal.
    pub(crate) fn write(time_us: u64, event: Option<EventKey>, payload: Option<&'static str>) -> Write {
        let content = payload.map(|it| Content { id: ByteString::new(), except: Vec::new(), payload: it.into() });
        Values::default().try_write(log(), Stamp { time_us, event }, content).unwrap()
    }

    pub(crate) fn stored(write: &Write, time_ms: u64) -> Arc<Frame> {
        let Publish { room, except, payload, .. } = write.message();
        Arc::new(Frame { room, except, payload, time_ms, ..frame_of("/", 1, "".into()) })
    }

    #[test]
    fn the_form_of_a_stored_stamp_and_of_a_removal_must_not_change() {
        let (value, removal) = (write(255, Some(EventKey(17)), Some("1")), write(256, None, None));
        assert_eq!(value.message().except, ["\0V.ff.11"]);
        assert_eq!(removal.message().except, ["\0V.100.", "final"]);
        for write in [value, removal] {
            let frame = stored(&write, 1);
            assert_eq!((Stamp::of(&frame), is_removal(&frame)), (write.stamp, write.is_removal()));
        }
    }

    #[test]
    fn a_late_write_loses_unless_it_has_no_stamp_or_the_clocks_were_set_back() {
        let [newer, older] = [(9, "newer"), (8, "older")].map(|(time, text)| write(time, None, Some(text)));
        let unstamped = Arc::new(Frame { time_ms: 0, ..frame_of("/", 1, "unstamped".into()) });
        let wins = |later: Arc<Frame>| newest(&[stored(&newer, 5), later.clone()]) == Some(&later);
        assert!(!wins(stored(&older, 5 + DELAY_MS_MAX)) && !wins(stored(&older, 0)));
        assert!(wins(stored(&older, 6 + DELAY_MS_MAX)) && wins(unstamped));
    }

    #[test]
    fn the_time_follows_the_fastest_clock_and_rises_with_each_call() {
        let (values, ahead) = (Values::default(), clock::wall_us() + 3_600_000_000);
        values.note_peer_time(ahead);
        values.note_peer_time(1);
        let times = [values.now_us(), values.now_us()];
        assert!(ahead <= times[0] && times[0] < times[1]);
    }
}
