//! Merges the order of each history room with the order of each worker.
//!
//! A publish reaches a shard twice: as a marker on the worker's link, and as a committed frame from the room's owner.
//! The marker carries the message, selects its recipients and delivers it. The frame only decides when: a marker is
//! ready once its frame is the oldest of its room. A marker whose frame does not arrive is delivered after a timeout,
//! so members miss nothing even if the owner refuses the message. Likewise a frame whose marker does not arrive is
//! delivered after a timeout, without the worker's order, so that one stalled link cannot block a room.
//!
//! Invariants:
//! - A socket receives each message at most once: from its marker, from the history, or as a [`Release`].
//! - A socket that joined with history receives every frame that follows that history.
//! - Where the two orders contradict each other, the worker's order wins.
//! - A marker waits only briefly while some stores fail, and not at all while all do.

mod joiners;
#[cfg(test)]
mod tests;
mod unlinked;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, slot::StoreFaults, wire::message::Frame};

use self::{joiners::Joiner, unlinked::Unlinked};
use crate::{
    formats::{conn_key::ConnKey, maps::HashMap},
    runtime::clock,
    worker::{PUBLISH_ID_PREFIX, link::LinkId, parse_publish_id},
};

/// How long a marker waits for its frame, or a frame for its marker. A failover of the room's owner takes less.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a marker waits if another node has submitted its message. That node retries for five seconds. If a client
/// here got the message earlier, its reply could be stored before the message itself.
pub(crate) const REMOTE_TIMEOUT: Duration = Duration::from_millis(5_500);
/// How long a marker waits while some stores fail. That keeps the order of the rooms whose stores work.
const TIMEOUT_IN_FAULT: Duration = Duration::from_millis(200);
/// How much sooner a frame stops waiting for a worker without a link. The markers of other workers that wait behind it
/// must not time out first, because that would break the room's order.
const AWAITED_MARGIN: Duration = Duration::from_secs(1);
/// While more bytes of frames are queued, every wait counts as timed out.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The most frames of one worker that are remembered as delivered before their markers.
const EARLY_MAX: usize = 65_536;

/// Whether more markers can arrive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Supply {
    Linked,
    /// The link has ended, and the worker resends its markers if it links again. The first timeout ends the wait.
    Awaited,
    Ended,
}

/// The markers of one link.
struct Publisher {
    worker: String,
    /// Markers with numbers in `before + 1..=last` have arrived.
    before: u64,
    last: u64,
    /// The highest number of a frame that has passed without its marker.
    passed: u64,
    supply: Supply,
    /// The markers that are not delivered, each with its room and deadline.
    open: BTreeMap<u64, (RoomKey, Instant)>,
    /// The numbers and rooms of frames that were delivered before their markers arrived.
    early: BTreeMap<u64, RoomKey>,
    /// The connections that have received this worker's messages in a room's history before the link's own copies
    /// (markers) were delivered. Each has the room, and the number up to which that room's markers must skip it.
    shown: Vec<(ConnKey, RoomKey, u64)>,
    /// For each room, the last marker that was delivered without its frame, until that frame is seen.
    unconfirmed: HashMap<RoomKey, Unconfirmed>,
    /// For each room whose frames keep arriving, the earliest deadline of a marker. A burst may take long to commit.
    extended: HashMap<RoomKey, Instant>,
}

impl Publisher {
    /// Ends every wait for a frame at `latest` or sooner.
    fn shorten_waits(&mut self, latest: Instant) {
        self.extended.clear();
        let unconfirmed = self.unconfirmed.values_mut().map(|publish| &mut publish.deadline);
        for deadline in self.open.values_mut().map(|(_, deadline)| deadline).chain(unconfirmed) {
            *deadline = latest.min(*deadline);
        }
    }
}

/// A publish that may not be committed yet.
struct Unconfirmed {
    number: u64,
    /// When its marker was delivered, in Unix milliseconds.
    time_ms: u64,
    deadline: Instant,
}

/// The state of a frame's marker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Marker {
    /// There will be none: the frame is from the HTTP API, or from a worker that was not linked to this node.
    None,
    Expected(LinkId, u64),
    Open(LinkId, u64),
    Delivered(LinkId, u64),
}

struct Queued {
    frame: Arc<Frame>,
    deadline: Instant,
    /// Members that already had the frame when they joined.
    skip: Vec<ConnKey>,
}

#[derive(Default)]
struct RoomQueue {
    frames: VecDeque<Queued>,
    joiners: VecDeque<Joiner>,
}

/// A frame that no marker delivers.
pub(crate) struct Release {
    pub(crate) frame: Arc<Frame>,
    /// The recipients, if its marker has already reached the other members. `None` stands for all members.
    pub(crate) only: Option<Vec<ConnKey>>,
    /// It was released because its marker did not arrive in time.
    pub(crate) timed_out: bool,
}

/// The markers and frames of a shard's history rooms that wait for each other.
#[derive(Default)]
pub(crate) struct Sequencer {
    publishers: BTreeMap<LinkId, Publisher>,
    unlinked: Unlinked,
    rooms: HashMap<RoomKey, RoomQueue>,
    queued_bytes: usize,
    store_faults: StoreFaults,
}

/// Links and markers.
impl Sequencer {
    pub(crate) fn set_store_faults(&mut self, faults: StoreFaults) {
        self.store_faults = faults;
    }

    /// Adds a link whose markers start after the number `before`, and after the frames that have passed without them.
    pub(crate) fn link(&mut self, link: LinkId, worker: String, before: u64) {
        let mut before = before.max(self.unlinked.passed(&worker));
        if let Some(earlier) = self.newest(&worker) {
            before = before.max(earlier.passed);
            earlier.supply = Supply::Ended;
        }
        let (supply, (passed, open, early, shown, unconfirmed, extended)) = (Supply::Linked, Default::default());
        let publisher =
            Publisher { worker, before, last: before, passed, supply, open, early, shown, unconfirmed, extended };
        self.publishers.insert(link, publisher);
    }

    /// Records that a link's worker has dropped its markers up to `number`, so that no frame waits for them.
    pub(super) fn note_lost(&mut self, link: LinkId, number: u64) {
        self.publishers.entry(link).and_modify(|publisher| publisher.last = publisher.last.max(number));
    }

    /// The number after which a worker's resent markers can deliver their messages, unless it has been forgotten.
    pub(super) fn resume_after(&mut self, worker: &str) -> Option<u64> {
        self.newest(worker).map(|publisher| publisher.last.max(publisher.passed))
    }

    /// Records the end of a link. Its markers are remembered until [`Sequencer::forget`].
    pub(crate) fn unlink(&mut self, link: LinkId, may_resend: bool) {
        if let Some(publisher) = self.publishers.get_mut(&link) {
            let is_awaited = may_resend && publisher.passed <= publisher.last;
            publisher.supply = if is_awaited { Supply::Awaited } else { Supply::Ended };
        }
    }

    fn newest(&mut self, worker: &str) -> Option<&mut Publisher> {
        self.publishers.values_mut().rfind(|publisher| publisher.worker == worker)
    }

    pub(crate) fn forget(&mut self, link: LinkId) {
        self.publishers.remove(&link);
    }

    /// Registers a marker, which waits for its frame until `deadline`. Returns false if its frame delivers the message,
    /// or has done so.
    pub(crate) fn open_marker(&mut self, link: LinkId, number: u64, room: RoomKey, deadline: Instant) -> bool {
        let Some(publisher) = self.publishers.get_mut(&link) else { return false };
        publisher.last = publisher.last.max(number);
        let is_new =
            number > publisher.before && publisher.early.remove(&number).is_none_or(|delivered| delivered != room);
        if is_new {
            publisher.open.insert(number, (room, deadline));
        }
        is_new
    }

    /// Whether a marker's turn in its room has come. A later frame of the same worker shows that its own was lost.
    pub(crate) fn is_due(&self, link: LinkId, number: u64, room: &RoomKey) -> bool {
        matches!(self.oldest(room), Marker::Open(of, next) | Marker::Expected(of, next) if of == link && next >= number)
    }

    /// Whether a marker has waited long enough.
    pub(crate) fn is_overdue(&self, link: LinkId, number: u64, now: Instant) -> bool {
        let deadline = self.publishers.get(&link).and_then(|publisher| {
            let (room, deadline) = publisher.open.get(&number)?;
            Some(deadline.max(publisher.extended.get(room).unwrap_or(deadline)))
        });
        deadline.is_none_or(|deadline| *deadline <= now) || self.is_full() || self.store_faults == StoreFaults::All
    }

    /// Records the delivery of a marker. If its frame is the room's oldest, returns that with the members to skip.
    pub(crate) fn close_marker(
        &mut self,
        link: LinkId,
        number: u64,
        room: &RoomKey,
    ) -> Option<(Arc<Frame>, Vec<ConnKey>)> {
        let is_oldest = self.oldest(room) == Marker::Open(link, number);
        let publisher = self.publishers.get_mut(&link)?;
        let (room, deadline) = publisher.open.remove(&number)?;
        if !is_oldest {
            publisher.unconfirmed.insert(room, Unconfirmed { number, time_ms: clock::wall_ms(), deadline });
            return None;
        }
        publisher.unconfirmed.remove(&room);
        let Queued { frame, skip, deadline } = self.pop_oldest(&room)?;
        self.publishers.get_mut(&link)?.extended.insert(room, deadline);
        Some((frame, skip))
    }

    /// Whether a link's last publish to a room may not be committed yet, so that a read of the history could miss it.
    pub(crate) fn is_unconfirmed(&self, link: LinkId, room: &RoomKey, now: Instant) -> bool {
        let publish = self.publishers.get(&link).and_then(|publisher| publisher.unconfirmed.get(room));
        publish.is_some_and(|publish| now < publish.deadline) && self.store_faults != StoreFaults::All
    }

    /// Confirms a link's last publish if a room's `newest` frames contain it. If they are as many as were requested
    /// (`is_full`) and are all later, they have displaced it.
    pub(crate) fn confirm(&mut self, link: LinkId, room: &RoomKey, newest: &[Arc<Frame>], is_full: bool) {
        let Some(Publisher { worker, unconfirmed, .. }) = self.publishers.get_mut(&link) else { return };
        let Some(publish) = unconfirmed.get(room) else { return };
        let is_listed = newest
            .iter()
            .filter_map(|it| parse_publish_id(&it.id))
            .any(|(of, at)| of == worker && at >= publish.number);
        if is_listed || (is_full && newest.first().is_none_or(|oldest| oldest.time_ms >= publish.time_ms)) {
            unconfirmed.remove(room);
        }
    }

    /// Whether a retained event (`value`) was read from the store before this shard has delivered its live broadcast.
    /// Sending it now could overtake older events of the same worker. Always false for an event older than [`TIMEOUT`].
    pub(crate) fn is_undelivered(&self, value: &Frame) -> bool {
        self.awaits_marker(value) && Duration::from_millis(clock::wall_ms().saturating_sub(value.time_ms)) < TIMEOUT
    }

    /// Finds workers that wait for each other: each one's oldest marker is behind a frame of the next. If there are
    /// such, makes one of those markers overdue and returns true.
    pub(crate) fn break_cycle(&mut self, oldest_markers: &BTreeMap<LinkId, u64>, now: Instant) -> bool {
        let waits_for = |link: &LinkId| {
            let (room, _) = self.publishers.get(link)?.open.get(oldest_markers.get(link)?)?;
            if let Marker::Open(next, _) = self.oldest(room) { Some(next) } else { None }
        };
        let is_in_cycle = |start: &LinkId| {
            std::iter::successors(waits_for(start), waits_for).take(oldest_markers.len()).any(|link| link == *start)
        };
        let found = oldest_markers.iter().find(|(link, _)| is_in_cycle(link));
        let Some((link, number)) = found.filter(|(link, number)| !self.is_overdue(**link, **number, now)) else {
            return false;
        };
        if let Some(publisher) = self.publishers.get_mut(link)
            && let Some((room, deadline)) = publisher.open.get_mut(number)
        {
            *deadline = now;
            publisher.extended.remove(room);
        }
        true
    }

    /// Whether a marker delivers a frame's message, or has done so.
    pub(crate) fn has_marker(&self, frame: &Frame) -> bool {
        self.marker_of(frame) != Marker::None
    }

    /// Whether a frame's message has yet to be delivered by its marker.
    fn awaits_marker(&self, frame: &Frame) -> bool {
        match self.marker_of(frame) {
            Marker::Expected(link, number) => {
                self.publishers.get(&link).is_some_and(|it| !it.early.contains_key(&number))
            }
            Marker::Open(..) => true,
            Marker::None | Marker::Delivered(..) => false,
        }
    }

    fn marker_of(&self, frame: &Frame) -> Marker {
        let Some((worker, number)) = parse_publish_id(&frame.id) else { return Marker::None };
        let mut links = self.publishers.iter().filter(|(_, it)| it.worker == worker && number > it.before);
        match links.find(|(_, publisher)| number <= publisher.last || publisher.supply != Supply::Ended) {
            Some((link, publisher)) if number > publisher.last => Marker::Expected(*link, number),
            Some((link, publisher)) if publisher.open.contains_key(&number) => Marker::Open(*link, number),
            Some((link, _)) => Marker::Delivered(*link, number),
            None => Marker::None,
        }
    }

    fn oldest(&self, room: &RoomKey) -> Marker {
        let oldest = self.rooms.get(room).and_then(|queue| queue.frames.front());
        oldest.map_or(Marker::None, |queued| self.marker_of(&queued.frame))
    }
}

/// Frames and joins.
impl Sequencer {
    /// Whether a frame has to pass through [`Sequencer::push`]: it is a worker's, or must not overtake one.
    pub(super) fn concerns(&self, frame: &Frame) -> bool {
        frame.id.starts_with(PUBLISH_ID_PREFIX) || (frame.n > 0 && self.has_frames(&frame.room))
    }

    /// Queues a committed frame.
    pub(crate) fn push(&mut self, frame: Arc<Frame>, now: Instant) {
        self.queued_bytes += weight(&frame);
        // The frame's own key would keep its whole buffer alive.
        let room = RoomKey::new(frame.room.namespace(), frame.room.room());
        self.rooms.entry(room).or_default().frames.push_back(Queued {
            frame,
            deadline: now + TIMEOUT,
            skip: Vec::new(),
        });
    }

    /// Takes a room's oldest frame, unless it waits for a marker.
    pub(crate) fn release(&mut self, room: &RoomKey, now: Instant) -> Option<Release> {
        let queue = self.rooms.get(room)?;
        let oldest = queue.frames.front()?;
        let (only, timed_out) = match self.marker_of(&oldest.frame) {
            Marker::None => (None, false),
            Marker::Delivered(link, number) => {
                let missed = |joiner: &&Joiner| joiner.first_markers.iter().any(|it| it.0 == link && number < it.1);
                let keys = queue.joiners.iter().filter(missed).map(|joiner| joiner.key);
                (Some(keys.filter(|key| !oldest.skip.contains(key)).collect()), false)
            }
            Marker::Expected(link, number) if self.has_waited(oldest, link, now) => {
                let early = &mut self.publishers.get_mut(&link)?.early;
                early.insert(number, RoomKey::new(room.namespace(), room.room()));
                if early.len() > EARLY_MAX {
                    early.pop_first();
                }
                (None, true)
            }
            Marker::Expected(..) | Marker::Open(..) => return None,
        };
        let frame = self.pop_oldest(room)?.frame;
        self.note_passed(&frame);
        Some(Release { frame, only, timed_out })
    }

    /// A worker's stored message arrives twice: from the room's owner, and as a *marker* on the worker's link. If a
    /// room's oldest queued message may soon be delivered without its marker, returns when that message arrived.
    pub(crate) fn unmarked_since(&self, room: &RoomKey, now: Instant) -> Option<Instant> {
        let Queued { frame, deadline, .. } = self.rooms.get(room)?.frames.front()?;
        let is_unmarked = match self.marker_of(frame) {
            Marker::None => frame.id.starts_with(PUBLISH_ID_PREFIX),
            Marker::Expected(..) => *deadline <= now + 2 * AWAITED_MARGIN || self.is_full(),
            Marker::Open(..) | Marker::Delivered(..) => false,
        };
        deadline.checked_sub(TIMEOUT).filter(|_| is_unmarked)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.queued_bytes > QUEUED_BYTES_MAX
    }

    fn has_waited(&self, queued: &Queued, link: LinkId, now: Instant) -> bool {
        let is_awaited = self.publishers.get(&link).is_some_and(|publisher| publisher.supply == Supply::Awaited);
        let margin = if is_awaited { AWAITED_MARGIN } else { Duration::ZERO };
        queued.deadline <= now + margin || self.is_full()
    }

    /// Records that clients may have a frame, so that a resent marker must not deliver its message again.
    fn note_passed(&mut self, frame: &Frame) {
        let Some((worker, number)) = parse_publish_id(&frame.id) else { return };
        let Some(publisher) = self.newest(worker) else { return self.unlinked.note_passed(worker, number) };
        if number > publisher.last {
            publisher.passed = publisher.passed.max(number);
            if publisher.supply == Supply::Awaited {
                publisher.supply = Supply::Ended;
            }
        }
    }

    /// Takes the history that the reply to a subscription holds, and returns how many of its frames are in the past.
    ///
    /// The others were committed before the subscription but have not been delivered, and are queued.
    pub(crate) fn subscribed(&mut self, room: &RoomKey, history: &[Arc<Frame>], now: Instant) -> usize {
        self.drop_renumbered(room, history);
        let queued = self.rooms.get(room).and_then(|queue| queue.frames.front().zip(queue.frames.back()));
        let queued = queued.map(|(oldest, newest)| (oldest.frame.n, newest.frame.n));
        let past = history.iter().position(|frame| match queued {
            Some((oldest, _)) => frame.n >= oldest,
            None => self.awaits_marker(frame),
        });
        let past = past.unwrap_or(history.len());
        history[..past].iter().for_each(|frame| self.note_passed(frame));
        for frame in history[past..].iter().filter(|frame| queued.is_none_or(|(_, newest)| frame.n > newest)) {
            self.push(frame.clone(), now);
        }
        past
    }

    /// Empties a room's queue if the merge after a partition has given its messages new offsets. The history would
    /// otherwise appear to continue the queue, and repeat it.
    fn drop_renumbered(&mut self, room: &RoomKey, history: &[Arc<Frame>]) {
        let Some(Queued { frame: newest, .. }) = self.rooms.get(room).and_then(|queue| queue.frames.back()) else {
            return;
        };
        let mut later = history.iter().filter(|frame| frame.n > newest.n);
        if later.any(|it| (it.origin, it.time_ms, &it.id) == (newest.origin, newest.time_ms, &newest.id)) {
            while self.pop_oldest(room).is_some() {}
        }
    }

    /// Drops expired state, and returns the rooms that have queued frames.
    pub(crate) fn sweep(&mut self, now: Instant) -> Vec<RoomKey> {
        for publisher in self.publishers.values_mut() {
            if self.store_faults != StoreFaults::None {
                publisher.shorten_waits(now + TIMEOUT_IN_FAULT);
            }
            publisher.unconfirmed.retain(|_, publish| now < publish.deadline);
            publisher.shown.retain(|(.., newest)| *newest > publisher.last || publisher.open.contains_key(newest));
            publisher.extended.retain(|_, deadline| now < *deadline);
        }
        self.rooms.retain(|_, queue| {
            while queue.joiners.pop_front_if(|joiner| joiner.expires <= now).is_some() {}
            !(queue.frames.is_empty() && queue.joiners.is_empty())
        });
        self.rooms.iter().filter(|(_, queue)| !queue.frames.is_empty()).map(|(room, _)| room.clone()).collect()
    }

    /// The offset of a room's oldest frame that has not been delivered.
    pub(crate) fn oldest_offset(&self, room: &RoomKey) -> Option<u64> {
        Some(self.rooms.get(room)?.frames.front()?.frame.n)
    }

    pub(super) fn has_frames(&self, room: &RoomKey) -> bool {
        self.rooms.get(room).is_some_and(|queue| !queue.frames.is_empty())
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.rooms.is_empty() && self.publishers.values().all(|it| it.unconfirmed.is_empty() && it.extended.is_empty())
    }

    fn pop_oldest(&mut self, room: &RoomKey) -> Option<Queued> {
        let queued = self.rooms.get_mut(room)?.frames.pop_front()?;
        self.queued_bytes -= weight(&queued.frame);
        Some(queued)
    }
}

fn weight(frame: &Frame) -> usize {
    size_of::<Frame>() + frame.payload.len()
}
