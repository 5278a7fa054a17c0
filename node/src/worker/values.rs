//! The storage format and the node-wide state of retained events (`replay.retain`).
//!
//! The latest event of one name in one room is called a *value*. It is stored in a hidden room, called its *log*.
//! Writes can arrive there in any order, so each carries a timestamp (its *stamp*) of when a node received the event.
//! The log keeps its last few writes, and the one with the highest timestamp wins.
//!
//! Invariant: timestamps follow the fastest clock in the cluster, and never decrease on a node.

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

/// The byte budget of one node for writes of retained events that are not committed yet.
pub(crate) const PENDING_BYTES: usize = 16 << 20;
/// The bytes that each write of a retained event counts against `PENDING_BYTES`, in addition to its payload.
const WRITE_BYTES: usize = 512;
/// The prefix of a metadata entry in a stored message's `except` list, which holds a retained event's timestamp and
/// `EventKey`. No release takes the entry for a room, because it has the form of the mesh's own metadata tags. It must
/// not change, because it is stored.
const TAG: &str = "\0V.";
/// The longest expected delay before a retained event is stored. Within it, a late write with an older timestamp loses
/// to the stored event. Beyond it, the clocks are assumed to have been set back, and the late write wins.
const DELAY_MS_MAX: u64 = 60_000;

/// A hash that identifies a worker's or an emitter's broadcast, and is the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EventKey(u64);

impl EventKey {
    pub(crate) fn of_publish(id: &str) -> EventKey {
        EventKey(xxh3_64(id.as_bytes()) | 1)
    }

    /// The key for a broadcast that has no publish id, computed from its content. Equal events thus share a key.
    pub(crate) fn of_content(frames: &[u8]) -> EventKey {
        EventKey(xxh3_64(frames) & !1)
    }

    fn is_unique(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The timestamp and identity of a retained event. Among the events stored for one room and name, the latest timestamp
/// wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) time_us: u64,
    /// Identifies the broadcast, so that a node can check whether it has received it live. `None` for an event from the
    /// HTTP API or the Redis bridge, because those reach only the nodes with members of the room.
    pub(crate) event: Option<EventKey>,
}

impl Stamp {
    /// Reads the timestamp and identity of a stored retained event. Release 0.7.0 stored no timestamp, so its events
    /// get the time at which the room's owner stored them.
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

/// Picks a room's current retained event, or its deletion, by timestamp. `frames` are the last stored writes for that
/// room and event name, oldest first.
pub(crate) fn newest(frames: &[Arc<Frame>]) -> Option<&Arc<Frame>> {
    frames.iter().reduce(|earlier, later| {
        let stamps = Stamp::stored_in(earlier).zip(Stamp::stored_in(later));
        let is_late = stamps.is_some_and(|(earlier, later)| later.time_us < earlier.time_us);
        if is_late && later.time_ms.saturating_sub(earlier.time_ms) <= DELAY_MS_MAX { earlier } else { later }
    })
}

/// Whether this stored write deletes the room's retained event.
pub(crate) fn is_removal(frame: &Frame) -> bool {
    frame.payload.is_empty()
}

/// The broadcast that is stored as a room's retained event.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    /// The deduplication id of the worker's publish, or empty if the broadcast has none.
    pub(crate) id: ByteString,
    pub(crate) except: Vec<ByteString>,
    pub(crate) payload: Bytes,
}

/// A pending write that replaces or deletes the retained event of one room and event name.
#[derive(Debug)]
pub(crate) struct Write {
    log: RoomKey,
    stamp: Stamp,
    content: Option<Content>,
    /// The idempotency key of a publish from the HTTP API or the Redis bridge, or empty. It is stored even if a newer
    /// event replaces this one, because a retry of the publish would otherwise count as the newest event.
    key: ByteString,
    /// This write's share of the [`PENDING_BYTES`] budget, released when the write is dropped.
    _share: Arc<OwnedSemaphorePermit>,
}

impl Write {
    /// Creates a write of a retained event to `log`, the hidden room that stores it. Without `content`, the write
    /// deletes the event. `share` must hold [`Write::bytes`] permits of the budget for uncommitted writes.
    pub(crate) fn new(log: RoomKey, stamp: Stamp, content: Option<Content>, share: Arc<OwnedSemaphorePermit>) -> Write {
        Write { log, stamp, content, key: ByteString::new(), _share: share }
    }

    pub(crate) fn with_key(self, key: ByteString) -> Write {
        Write { key, ..self }
    }

    /// Converts a write that a newer one has superseded into a deletion that only stores its idempotency key. `None` if
    /// the write has no key.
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

    /// Builds the message that performs this write in the hidden room that stores the retained event. A deletion has an
    /// empty payload, and lists the application's room in `except`, as part of the stored format.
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

/// Node-wide state for `replay.retain`: the clock that orders retained events, the byte budget for uncommitted writes,
/// and the last event received for each room and event name.
#[derive(Debug)]
pub(crate) struct Values {
    /// How far the fastest clock in the cluster is ahead of this node's clock.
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
    /// A timestamp for ordering retained events, which follows the fastest clock in the cluster. Each call returns a
    /// later one.
    pub(crate) fn now_us(&self) -> u64 {
        let now = clock::wall_us().saturating_add(self.lead_us.load(Relaxed));
        let next = |last: u64| now.max(last.saturating_add(1));
        next(self.last_us.update(Relaxed, Relaxed, next))
    }

    /// Moves this node's clock for retained events forward to a peer's [`Values::now_us`], if the peer is ahead.
    pub(crate) fn note_peer_time(&self, time_us: u64) {
        self.lead_us.fetch_max(time_us.saturating_sub(clock::wall_us()), Relaxed);
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    /// The semaphore whose permits are the unused bytes of [`PENDING_BYTES`].
    pub(crate) fn free(&self) -> &Arc<Semaphore> {
        &self.free
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        PENDING_BYTES - self.free.available_permits()
    }

    /// Creates a write of a retained event. Returns `None` if the byte budget for uncommitted writes has no room for
    /// it.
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

    /// A write that stores `payload` as the retained event, or deletes the retained event if `payload` is `None`.
    pub(crate) fn write(time_us: u64, event: Option<EventKey>, payload: Option<&'static str>) -> Write {
        let content = payload.map(|it| Content { id: ByteString::new(), except: Vec::new(), payload: it.into() });
        Values::default().try_write(log(), Stamp { time_us, event }, content).unwrap()
    }

    pub(crate) fn stored(write: &Write, time_ms: u64) -> Arc<Frame> {
        let Publish { room, except, payload, .. } = write.message();
        Arc::new(Frame { room, except, payload, time_ms, ..frame_of("/", 1, "".into()) })
    }

    #[test]
    fn the_stored_format_of_timestamps_and_deletions_must_not_change() {
        let (value, removal) = (write(255, Some(EventKey(17)), Some("1")), write(256, None, None));
        assert_eq!(value.message().except, ["\0V.ff.11"]);
        assert_eq!(removal.message().except, ["\0V.100.", "final"]);
        for write in [value, removal] {
            let frame = stored(&write, 1);
            assert_eq!((Stamp::of(&frame), is_removal(&frame)), (write.stamp, write.is_removal()));
        }
    }

    #[test]
    fn a_late_write_loses_unless_it_has_no_timestamp_or_the_clocks_were_set_back() {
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
