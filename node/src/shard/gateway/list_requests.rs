//! Flow control for the requests whose reply holds a room's presence list: joins with presence, and presence reads.
//!
//! A reply costs time and memory in proportion to the room's size. Without a limit, a crowd that joins at once would
//! have all its replies built in one turn, while the other rooms of the shard wait.
//!
//! Invariants:
//! - At most `WINDOW` such requests per room are at the room's slot. The others wait here, in arrival order.
//!   The exception is a join whose socket publishes to the room: the publish must not overtake it.
//! - The rooms take turns in starting their waiting requests.
//! - Each started request is reported to `finish` exactly once.

use std::collections::{HashMap, VecDeque};

use mesh::{room::RoomKey, slot::RequestId};

use crate::shard::{room::JoinParams, socket_ref::SocketRef};

const WINDOW: usize = 32;

/// A request for a room's presence list.
pub(super) enum ListRequest {
    Join { socket_ref: SocketRef, params: JoinParams, ask: RequestId },
    Read { ask: RequestId },
}

#[derive(Default)]
struct RoomRequests {
    in_flight: usize,
    waiting: VecDeque<ListRequest>,
}

impl RoomRequests {
    fn can_start(&self) -> bool {
        self.in_flight < WINDOW && !self.waiting.is_empty()
    }
}

/// The unanswered requests for presence lists on one shard.
#[derive(Default)]
pub(super) struct ListRequests {
    rooms: HashMap<RoomKey, RoomRequests>,
    /// The room of each request in flight, by request token.
    in_flight: HashMap<u64, RoomKey>,
    /// Exactly the rooms that can start a waiting request.
    ready: VecDeque<RoomKey>,
}

impl ListRequest {
    pub(super) fn token(&self) -> u64 {
        let (ListRequest::Join { ask, .. } | ListRequest::Read { ask }) = self;
        ask.token
    }
}

impl ListRequests {
    /// Returns the request if the caller must start it now, and queues it otherwise.
    pub(super) fn admit(&mut self, room: &RoomKey, request: ListRequest) -> Option<ListRequest> {
        let requests = self.rooms.entry(room.clone()).or_default();
        if requests.in_flight >= WINDOW || !requests.waiting.is_empty() {
            requests.waiting.push_back(request);
            return None;
        }
        requests.in_flight += 1;
        self.in_flight.insert(request.token(), room.clone());
        Some(request)
    }

    /// Whether a waiting request can start.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes the next waiting request that can start.
    pub(super) fn next(&mut self) -> Option<(RoomKey, ListRequest)> {
        let room = self.ready.pop_front()?;
        let requests = self.rooms.get_mut(&room)?;
        let request = requests.waiting.pop_front()?;
        requests.in_flight += 1;
        if requests.can_start() {
            self.ready.push_back(room.clone());
        }
        self.in_flight.insert(request.token(), room.clone());
        Some((room, request))
    }

    /// Takes the first waiting join that `is_due`, by its token, although the window may be full.
    pub(super) fn take_early(&mut self, room: &RoomKey, is_due: impl Fn(u64) -> bool) -> Option<ListRequest> {
        let requests = self.rooms.get_mut(room)?;
        let at = requests.waiting.iter().position(|request| is_due(request.token()))?;
        let request = requests.waiting.remove(at)?;
        requests.in_flight += 1;
        if !requests.can_start() {
            self.ready.retain(|ready| ready != room);
        }
        self.in_flight.insert(request.token(), room.clone());
        Some(request)
    }

    /// Records the reply to the request `token`, if that is a request for a list. With `fail_joins`, removes and
    /// returns the joins that wait in its room.
    pub(super) fn finish(&mut self, token: u64, fail_joins: bool) -> Option<VecDeque<ListRequest>> {
        let room = self.in_flight.remove(&token)?;
        let requests = self.rooms.get_mut(&room)?;
        let was_ready = requests.can_start();
        requests.in_flight -= 1;
        let failed = fail_joins.then(|| {
            let (joins, reads) = requests.waiting.drain(..).partition(|it| matches!(it, ListRequest::Join { .. }));
            requests.waiting = reads;
            joins
        });
        match (was_ready, requests.can_start()) {
            (false, true) => self.ready.push_back(room.clone()),
            (true, false) => self.ready.retain(|ready| *ready != room),
            (false, false) | (true, true) => {}
        }
        if requests.in_flight == 0 && requests.waiting.is_empty() {
            self.rooms.remove(&room);
        }
        failed
    }
}
