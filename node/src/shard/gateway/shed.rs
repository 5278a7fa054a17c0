//! Telling connections to leave: some, idle longest first, because the node stops or has more than its share.
//!
//! Invariants (`operators.md` 1.2): transports are closed, never a Socket.IO DISCONNECT sent (stock clients would not come
//! back); who waits for an answer is told later than the others; nobody is told twice. WebSockets that this node carries for
//! other nodes are connections too: the node with the session closes them, in order with what it has said.

use std::cmp::Reverse;
use std::time::Instant;

use protocol::{engine::session::CloseReason, sid::Sid};
use slab::Slab;
use tokio::sync::oneshot;

use super::{Gateway, Task, reply};
use crate::util::conn_key::ConnKey;

/// What became of an order to tell some to leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shed {
    /// So many were told.
    pub(crate) told: usize,
    /// So many can still be told, about.
    pub(crate) left: usize,
}

/// Who is told to leave next.
#[derive(Debug, Default)]
pub(super) struct Shedding {
    /// The next one last.
    order: Vec<ConnKey>,
    carried: Slab<Carried>,
}

/// A WebSocket whose session is on another node.
#[derive(Debug)]
struct Carried {
    sid: Sid,
    told: bool,
}

impl Gateway {
    /// Tells `count` connections to leave; of fewer, if others are busy. `usize::MAX` is everybody, busy or not.
    pub(super) fn shed(&mut self, count: usize, reason: CloseReason, to: oneshot::Sender<Shed>, now: Instant) {
        if self.shedding.order.is_empty() {
            self.line_up();
        }
        let (mut told, mut busy) = (0, Vec::new());
        while told < count {
            let Some(key) = self.shedding.order.pop() else { break };
            match self.connections.get_mut(key) {
                Some(connection) if !connection.told => {
                    if count < usize::MAX && (self.open.contains_key(&key) || connection.conduct.has_backlog()) {
                        busy.push(key);
                        continue;
                    }
                    connection.told = true;
                    told += 1;
                    self.close(key, reason, now);
                }
                Some(_) | None => {}
            }
        }
        // They are next as soon as they have what they wait for, and last in line until then.
        busy.reverse();
        self.shedding.order.splice(0..0, busy);
        if reason == CloseReason::Draining {
            told += self.shed_carried(count - told);
        }
        let carried = self.shedding.carried.iter().filter(|(_, carried)| !carried.told).count();
        let unseen = if self.shedding.order.is_empty() { self.untold().count() } else { 0 };
        reply(to, Shed { told, left: self.shedding.order.len() + unseen + carried });
    }

    fn untold(&self) -> impl Iterator<Item = (ConnKey, u32)> {
        let untold = self.connections.iter().filter(|(_, connection)| !connection.told);
        untold.map(|(key, connection)| (key, connection.heard))
    }

    /// Everybody who was not told, who was heard last first.
    fn line_up(&mut self) {
        let mut all: Vec<(ConnKey, u32)> = self.untold().collect();
        all.sort_by_key(|(_, heard)| Reverse(*heard));
        self.shedding.order = all.into_iter().map(|(key, _)| key).collect();
    }

    fn shed_carried(&mut self, count: usize) -> usize {
        let untold = self.shedding.carried.iter_mut().map(|(_, carried)| carried).filter(|carried| !carried.told);
        let mut told = 0;
        for carried in untold.take(count) {
            carried.told = true;
            told += 1;
            self.tasks.push(Task::SendAway(carried.sid));
        }
        told
    }

    /// A WebSocket of a session of another node is carried from now on; what to say when it ends.
    pub(crate) fn carry_begins(&mut self, sid: Sid) -> usize {
        self.shedding.carried.insert(Carried { sid, told: false })
    }

    /// It ended.
    pub(crate) fn carry_ends(&mut self, carried: usize) {
        self.shedding.carried.try_remove(carried);
    }

    /// The node that carries this session's WebSocket stops.
    pub(crate) fn part_with(&mut self, sid: &Sid, now: Instant) {
        self.with_session(sid, now, |session| session.close(CloseReason::Draining, now));
    }
}

#[cfg(test)]
mod tests;
