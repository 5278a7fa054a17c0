//! Orders that take sockets out of rooms or send them away, each behind what was said to those sockets before.
//!
//! A backend says goodbye, is told that it was taken, and sends the client away: over other nodes, and on another way than the
//! goodbye takes. So an order waits here, where its sockets are, until their rooms have shown what they had shown when it came,
//! and until the node that gave it has no more on its way to them.
//!
//! Invariants: whom an order is meant for is fixed when it comes; it is carried out once, after `PATIENCE` at the latest: a room
//! whose owner is silent keeps nobody here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, slot::Want, wire::sockets::Done};
use tokio::sync::oneshot;

use super::{Asker, Entry, Gateway, JoinQuestion, Question, Speaker, reply};
use crate::shard::{
    commands::{Deed, Order},
    handler::Then,
    room::RoomId,
};

/// How long an order waits: less than a backend waits for it, longer than a room is without an owner when a node dies.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// Orders that wait. Later ones have higher numbers, and are given up later.
#[derive(Default)]
pub(super) struct Settling {
    next: u64,
    open: BTreeMap<u64, Open>,
}

struct Open {
    order: Arc<Order>,
    sockets: Vec<Asker>,
    /// Rooms and nodes that have not answered.
    left: usize,
    give_up_at: Instant,
    to: oneshot::Sender<Done>,
}

impl Settling {
    /// When the next order is carried out whoever is silent.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.open.first_key_value().map(|(_, open)| open.give_up_at)
    }
}

impl Gateway {
    /// Carries out an order on these sockets when everything is with them that was said before.
    pub(super) fn carry_out_behind(
        &mut self,
        order: &Arc<Order>,
        sockets: Vec<Asker>,
        to: oneshot::Sender<Done>,
        now: Instant,
    ) {
        let rooms = if sockets.is_empty() { BTreeSet::new() } else { self.rooms_lost(order, &sockets) };
        let speaks = order.giver != self.context.node && !sockets.is_empty();
        self.settling.next += 1;
        let (settling, give_up_at) = (self.settling.next, now + PATIENCE);
        let left = rooms.len() + usize::from(speaks);
        self.settling.open.insert(settling, Open { order: order.clone(), sockets, left, give_up_at, to });
        if left == 0 {
            return self.carry_out(settling, now);
        }
        if speaks {
            self.sound_out(order.giver, settling, give_up_at);
        }
        for room in rooms {
            self.settle_room(room, settling, now);
        }
    }

    /// The rooms of this shard that the sockets would be taken out of, or that are flushed.
    fn rooms_lost(&self, order: &Order, sockets: &[Asker]) -> BTreeSet<RoomId> {
        let named = |room| self.rooms.find(&RoomKey::new(&order.audience.namespace, room));
        match &order.deed {
            Deed::Leave(rooms) | Deed::Flush(rooms) => rooms.iter().filter_map(|room| named(room)).collect(),
            Deed::Disconnect(leaving) => sockets.iter().flat_map(|socket| self.rooms_until(socket, *leaving)).collect(),
            Deed::List { .. } | Deed::Join(_) | Deed::Rooms { .. } => BTreeSet::new(),
        }
    }

    /// The room's owner is asked where it stands: the answer comes behind what it has shown. As a join that makes no member.
    fn settle_room(&mut self, id: RoomId, settling: u64, now: Instant) {
        let Some(room) = self.rooms.get_mut(id) else { return self.handle_settled(settling, now) };
        room.joining += 1;
        let key = room.key.clone();
        let manner = Entry::PLAIN.manner;
        let question = JoinQuestion { room: id, history: false, replay: false, manner, cancelled: true };
        let asker = Speaker::Order.asker();
        let ask = self.file(&asker, Question::Join(question));
        self.set_then(ask.token, Then::Settled(settling));
        self.enter(&asker, &key, Entry { want: Want::Settled, ..Entry::PLAIN }, ask, now);
    }

    /// One of those that an order waits for has nothing more on its way, or will not answer.
    pub(super) fn handle_settled(&mut self, settling: u64, now: Instant) {
        let Some(open) = self.settling.open.get_mut(&settling) else { return };
        open.left = open.left.saturating_sub(1);
        if open.left == 0 {
            self.carry_out(settling, now);
        }
    }

    /// Carries out the orders that have waited long enough.
    pub(super) fn settle_overdue(&mut self, now: Instant) {
        while let Some((settling, open)) = self.settling.open.first_key_value()
            && open.give_up_at <= now
        {
            let settling = *settling;
            self.carry_out(settling, now);
        }
    }

    fn carry_out(&mut self, settling: u64, now: Instant) {
        let Some(Open { order, sockets, to, .. }) = self.settling.open.remove(&settling) else { return };
        if matches!(order.deed, Deed::Flush(_)) && !sockets.is_empty() {
            self.rooms_lost(&order, &sockets).into_iter().for_each(|room| self.deliver_room(room));
        }
        for socket in &sockets {
            match &order.deed {
                Deed::Leave(rooms) => rooms.iter().for_each(|room| self.leave(socket, room, now)),
                Deed::Disconnect(leaving) => self.send_away(socket, *leaving, now),
                // A flush is complete by now, and the others never wait here.
                Deed::Flush(_) | Deed::List { .. } | Deed::Join(_) | Deed::Rooms { .. } => {}
            }
        }
        reply(to, Done { count: sockets.len() as u64, ..Done::default() });
    }
}
