//! Flow control for the requests whose reply holds a room's presence list: joins with presence, and presence reads.
//!
//! A reply costs time and memory in proportion to the room's size. Without a limit, a crowd that joins at once would
//! have all its replies built in one turn, while the other rooms of the shard wait.
//!
//! Invariants:
//! - At most `WINDOW` such requests per room are at the room's slot. The others wait here, in arrival order.
//!   The exception is a join whose socket publishes to the room: the publish must not overtake it.
//! - A turn starts at most `STARTS_PER_TURN` waiting requests, and the rooms take turns.
//! - Each started request is reported to `finish` exactly once.

use std::{
    collections::{HashMap, VecDeque},
    time::Instant,
};

use mesh::{
    room::RoomKey,
    slot::{Answer, RequestId},
    wire::message::Refusal,
};

use super::{Gateway, clients::SocketRef, pending::JoinParams, presence};

const WINDOW: usize = 32;
const STARTS_PER_TURN: usize = 8;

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
    fn token(&self) -> u64 {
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
    fn next(&mut self) -> Option<(RoomKey, ListRequest)> {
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
    fn take_early(&mut self, room: &RoomKey, is_due: impl Fn(u64) -> bool) -> Option<ListRequest> {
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
    fn finish(&mut self, token: u64, fail_joins: bool) -> Option<VecDeque<ListRequest>> {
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

impl Gateway {
    /// Sends a request to the room's slot, or queues it while the room's window is full.
    pub(super) fn request_list(&mut self, room: &RoomKey, request: ListRequest, now: Instant) {
        if let Some(request) = self.list_requests.admit(room, request) {
            self.start_list_request(room, request, now);
        }
    }

    /// Starts this turn's share of the waiting requests.
    pub(super) fn start_list_requests(&mut self, now: Instant) {
        for _ in 0..STARTS_PER_TURN {
            let Some((room, request)) = self.list_requests.next() else { return };
            self.start_list_request(&room, request, now);
        }
    }

    /// Starts the socket's waiting joins of a room at once.
    pub(super) fn start_waiting_joins(&mut self, socket_ref: &SocketRef, room: &RoomKey, now: Instant) {
        while let Some(socket) = self.clients.socket(socket_ref).filter(|socket| !socket.joining.is_empty()) {
            let is_own = |token| socket.joining.iter().any(|(_, own)| *own == token);
            let Some(join) = self.list_requests.take_early(room, is_own) else { return };
            self.start_list_request(room, join, now);
        }
    }

    /// Sends an admitted request to the room's slot.
    fn start_list_request(&mut self, room: &RoomKey, request: ListRequest, now: Instant) {
        match request {
            ListRequest::Join { socket_ref, params, ask } => {
                // A join that was cancelled while it waited must not add a member, which no leave would remove.
                let is_present = self.pending.joins_with_presence(ask.token);
                let member = is_present.then(|| presence::describe(&self.clients, &socket_ref));
                self.slots.subscribe(room, params.want, member, ask, &mut self.outgoing, now);
            }
            ListRequest::Read { ask } => self.slots.read_presence(room, ask, &mut self.outgoing),
        }
    }

    /// Frees the window of a request that has its reply. If the room's owner is unreachable, refuses the waiting joins
    /// too: otherwise each window of them would wait for a timeout of its own.
    pub(super) fn finish_list_request(&mut self, token: u64, answer: &Answer) {
        let unreachable = match answer {
            Answer::Joined(Err(why @ Refusal::Overloaded { .. })) => Some(*why),
            Answer::Joined(_) | Answer::Presence(_) => None,
            Answer::Published(_) | Answer::History(_) => return,
        };
        let Some((failed, why)) = self.list_requests.finish(token, unreachable.is_some()).zip(unreachable) else {
            return;
        };
        for join in failed {
            self.handle_reply(join.token(), Answer::Joined(Err(why)));
        }
    }
}
