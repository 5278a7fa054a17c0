//! Changes the routing keys of one connection, and starts its move if a key's worker is another.
//!
//! Invariant: outside a move, the connection's worker has a claim of it for each of its keys.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use protocol::engine::session::CloseReason;

use super::{
    key_moves::{self, all_rooms},
    mover::Mover,
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::KeyMove,
    shard::workers::{
        clients::{claims::Candidate, connections::Owned, key_role::Role},
        host::Host,
        sockets::{
            closing::{close, close_gracefully},
            tracker::Tracker,
        },
    },
    worker::{
        event::Event,
        link::Link,
        room_types::parse_name,
        route::{RouteKey, activity::Fault, rules::Match},
    },
};

/// How long the old worker may take for its running handlers, and for the acks that it owes.
const RELEASE_TIME: Duration = Duration::from_secs(5);

/// A view of one connection's keys.
pub(crate) struct KeyHolder<'a, G> {
    gateway: &'a mut G,
    key: ConnKey,
    now: Instant,
}

impl<'a, G: Host> KeyHolder<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, key: ConnKey, now: Instant) -> KeyHolder<'a, G> {
        KeyHolder { gateway, key, now }
    }

    /// Gives the connection a key that `worker` has been granted. Does nothing while the connection has no worker.
    pub(crate) fn follow(&mut self, worker: &Arc<Link>, found: &Match<'_>, role: Role) {
        match self.settled().map(|owned| owned.link.id() == worker.id()) {
            Some(true) => {
                self.note_first_rooms(&[found], role);
                self.add(found, role);
            }
            Some(false) if role != Role::Further => self.begin_move(worker, found, role),
            Some(false) | None => {}
        }
    }

    /// Gives the connection the keys that its worker has made.
    pub(super) fn add_made(&mut self, found: &[&Match<'_>]) {
        if found.is_empty() {
            return;
        }
        // The client's next event may have begun a move already. The new keys and their rooms then stay behind too.
        self.note_first_rooms(found, Role::Event);
        key_moves::leave_behind(self.gateway, self.key, found.iter().map(|it| &*it.text));
        if self.settled().is_some() {
            for found in found.iter().rev() {
                self.add(found, Role::Event);
            }
            if let Some(owned) = self.gateway.workers_mut().connections.get_mut(self.key) {
                owned.late_keys_mut().note_made_key();
            }
        }
    }

    /// Takes a key from the connection if its client has only named that and is in no room for it, as after a mistyped PIN.
    pub(crate) fn give_up(&mut self, route: RouteKey) {
        let Some(owned) = self.settled().filter(|owned| owned.has_key(route)) else { return };
        let is_late = owned.late_keys().is_some_and(|late| late.has_first_rooms());
        let rooms = if is_late { self.later_rooms() } else { all_rooms(self.gateway, self.key) };
        if !rooms.is_empty() || owned.late_keys().is_some_and(|late| late.has_made_key()) {
            return;
        }
        if !is_late && owned.route == Some(route) {
            // The client names the key only when it connects.
            return close_gracefully(self.gateway, self.key, CloseReason::Rebalanced, self.now);
        }
        let Some(owned) = self.gateway.workers_mut().connections.get_mut(self.key) else { return };
        owned.remove_key(route);
        owned.link.queue(Event::Unclaim(owned.id, route));
        self.note_in_sessions();
    }

    /// Closes the connection, because its next packet names a key that no worker can take.
    pub(crate) fn fail(&mut self) {
        key_moves::note_failure(self.gateway, self.key, KeyMove::Failed, self.now);
        close(self.gateway, self.key, CloseReason::Rebalanced, self.now);
    }

    fn settled(&self) -> Option<&Owned> {
        let connections = &self.gateway.workers().connections;
        connections
            .get(self.key)
            .filter(|_| !connections.is_moving(self.key) && connections.parks_after(self.key).is_none())
    }

    fn add(&mut self, found: &Match<'_>, role: Role) {
        let Some(owned) = self.gateway.workers_mut().connections.get_mut(self.key) else { return };
        if !owned.has_key(found.key) {
            owned.link.queue(Event::Claim { conn: owned.id, key: found.key, namespace: "" });
        }
        if let Some(oldest) = owned.add_key(found, role != Role::Further) {
            owned.link.queue(Event::Unclaim(owned.id, oldest));
        }
        if role == Role::Event {
            self.note_in_sessions();
        }
    }

    fn begin_move(&mut self, worker: &Link, found: &Match<'_>, role: Role) {
        let has_sockets = self.gateway.clients().get(self.key).is_some_and(|it| !it.sockets.is_empty());
        let connections = &mut self.gateway.workers_mut().connections;
        let Some(owned) = connections.get_mut(self.key) else { return };
        let old_keys = Vec::from_iter(owned.late_keys_mut().texts().cloned());
        let from = owned.route.take();
        let alternates = owned.late_keys_mut().note_move(from, found.key, self.now);
        owned.add_key(found, true);
        if has_sockets {
            connections.release_for_key(self.key, RELEASE_TIME, self.now);
        } else {
            Mover::new(self.gateway, self.now).redirect(self.key);
        }
        if let Some(plan) = self.gateway.workers_mut().connections.moves_mut().plan_mut(self.key) {
            plan.keeper = Some(Candidate { link: worker.id(), has_grant: true });
            plan.for_key = Some(role);
            plan.left_behind = old_keys;
        }
        if role == Role::Session {
            self.note_first_rooms(&[], role);
        } else if role == Role::Event {
            self.note_in_sessions();
        }
        if alternates {
            self.gateway.env().context.workers.routing().activity().note(Fault::Alternation, self.now);
            warn_limited!(
                "a socket moves back and forth, because it uses keys of workers.route_by in two workers at once"
            );
        }
        self.gateway.pass_queued_acks(self.key, self.now);
    }

    /// Records which rooms precede the connection's first key. Those that are named after a key do not, because a
    /// handler that makes a key joins its room first.
    fn note_first_rooms(&mut self, found: &[&Match<'_>], role: Role) {
        let rooms = match role {
            Role::Event => all_rooms(self.gateway, self.key),
            Role::Session => Vec::new(),
            Role::Auth | Role::Further => return,
        };
        if let Some(owned) = self.gateway.workers_mut().connections.get_mut(self.key) {
            let late = owned.late_keys_mut();
            if role == Role::Session {
                late.note_recovered();
            }
            late.set_first_rooms(rooms);
            late.drop_first_rooms(|room| found.iter().any(|key| is_named_after(parse_name(room).0, &key.text)));
        }
    }

    fn note_in_sessions(&mut self) {
        let route = self.gateway.workers().connections.get(self.key).and_then(|owned| owned.route);
        for socket in self.gateway.clients().sockets_of(self.key) {
            Tracker::new(self.gateway, self.now).note_key(&socket, route);
        }
    }

    /// The rooms that a move would not carry, each with its namespace.
    fn later_rooms(&self) -> Vec<(ByteString, ByteString)> {
        let Some(late) = self.gateway.workers().connections.get(self.key).and_then(Owned::late_keys) else {
            return Vec::new();
        };
        all_rooms(self.gateway, self.key)
            .into_iter()
            .filter(|(namespace, room)| !late.carries(namespace, room))
            .collect()
    }
}

/// Whether a room's name is a key, alone or beside a separator, as in `game:7`.
pub(super) fn is_named_after(room: &str, key: &str) -> bool {
    let room = room.to_lowercase();
    let key = key.trim().to_lowercase();
    let is_apart = |neighbour: Option<char>| !neighbour.is_some_and(char::is_alphanumeric);
    let is_whole =
        |(at, _)| is_apart(room[..at].chars().next_back()) && is_apart(room[at + key.len()..].chars().next());
    !key.is_empty() && room.match_indices(&key).any(is_whole)
}
