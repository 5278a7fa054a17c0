//! The rooms of the chat, and which sockets the application has put into them.

use std::collections::BTreeMap;

use super::plan::{CLIENTS, Features, Ms, Rng};

/// The name that stands for the namespace.
pub(super) const EVERYONE: &str = "";
pub(super) const HISTORY_ROOM: &str = "chat";
/// A new topic begins this often.
const TOPIC_INTERVAL: Ms = 700;

/// The rooms that the middleware gives to a client.
pub(super) fn of_client(client: usize, features: Features) -> Vec<String> {
    let own = [format!("inbox:{client}"), format!("team:{}", client / 2)];
    own.into_iter().chain(features.history.then(|| HISTORY_ROOM.to_owned())).collect()
}

/// One of the rooms that clients join and leave at this time.
pub(super) fn topic(rng: &mut Rng, now: Ms) -> String {
    format!("topic:{}", now / TOPIC_INTERVAL + rng.within(0..2))
}

/// The room for an event.
pub(super) fn any(rng: &mut Rng, features: Features, now: Ms) -> String {
    match rng.index(8) {
        0 | 1 if features.announcements => EVERYONE.to_owned(),
        2 | 3 if features.history => HISTORY_ROOM.to_owned(),
        4 | 5 => topic(rng, now),
        _ => of_client(rng.index(CLIENTS), features).swap_remove(rng.index(2)),
    }
}

/// The time of one socket in one room.
pub(super) struct Stay {
    pub(super) room: String,
    pub(super) join_called: Ms,
    /// The number of the first event after the join was complete.
    pub(super) first_event: Option<usize>,
    pub(super) leave_called: Option<Ms>,
    /// The number of the first event after the leave was complete.
    pub(super) end_event: Option<usize>,
}

impl Stay {
    /// Whether the node has not confirmed its join or its leave.
    pub(super) fn is_changing(&self) -> bool {
        if self.leave_called.is_some() { self.end_event.is_none() } else { self.first_event.is_none() }
    }
}

/// By socket id.
#[derive(Default)]
pub(super) struct Stays(BTreeMap<String, Vec<Stay>>);

impl Stays {
    pub(super) fn of(&self, socket: &str) -> &[Stay] {
        self.0.get(socket).map_or(&[], Vec::as_slice)
    }

    pub(super) fn begin_join(&mut self, socket: &str, room: &str, now: Ms) {
        let stay =
            Stay { room: room.to_owned(), join_called: now, first_event: None, leave_called: None, end_event: None };
        self.0.entry(socket.to_owned()).or_default().push(stay);
    }

    pub(super) fn begin_leave(&mut self, socket: &str, room: &str, now: Ms) {
        for stay in self.in_room(socket, room) {
            stay.leave_called.get_or_insert(now);
        }
    }

    /// Begins to leave the rooms that a socket has joined, other than `kept`.
    pub(super) fn keep_only(&mut self, socket: &str, kept: &[String], now: Ms) {
        for stay in self.0.get_mut(socket).into_iter().flatten() {
            if ![EVERYONE, socket].contains(&&*stay.room) && !kept.contains(&stay.room) {
                stay.leave_called.get_or_insert(now);
            }
        }
    }

    /// Completes the joins and leaves of a room that were called up to the time `called`.
    pub(super) fn complete(&mut self, socket: &str, room: &str, called: Ms, next_event: usize) {
        for stay in self.in_room(socket, room) {
            if stay.leave_called.is_some_and(|at| at <= called) {
                stay.end_event.get_or_insert(next_event);
            } else if stay.join_called <= called {
                stay.first_event.get_or_insert(next_event);
            }
        }
    }

    fn in_room(&mut self, socket: &str, room: &str) -> impl Iterator<Item = &mut Stay> {
        self.0.get_mut(socket).into_iter().flatten().filter(move |stay| stay.room == room)
    }
}
