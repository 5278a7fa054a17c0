//! This shard's part in orders (`crate::shard::commands`): it does with its sockets what is to be done, or tells about them; and the
//! orders that its own programs give.
//!
//! Invariants: sockets that join are counted when the last of their joins is answered, and hear nothing that was acknowledged
//! before the order; those that lose something wait for what was said to them before (`settling`); an order of a connection's
//! program is one of that connection's questions, and bounded with them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    Responder,
    room::RoomKey,
    slot::Want,
    wire::sockets::{Done, Told},
};
use tokio::sync::oneshot;

use super::{Asker, Entry, Gateway, Question, Task, reply};
use crate::{
    metrics::{self, Label as _, Source},
    shard::{
        commands::{Carried, Deed, Order, merged},
        connection,
        handler::{Audience, ConnectionInfo, Outcome, SocketInfo, Then},
    },
    util::conn_key::ConnKey,
};

/// An order to carry out, and who gets what came of it.
#[derive(Debug)]
pub(crate) struct Carry {
    pub(crate) order: Order,
    pub(crate) back: Giver,
}

/// Who gave an order.
#[derive(Debug)]
pub(crate) enum Giver {
    /// Another node, which wants to know what this one did.
    Peer(Responder),
    /// A program, for which it is carried out on all nodes, by the token of its question.
    Question { token: u64, patience: Duration },
}

/// Joins of an order that are not all answered.
pub(super) struct Joining {
    left: usize,
    done: Done,
    to: oneshot::Sender<Done>,
}

impl Gateway {
    /// Gives an order; the token of the question.
    pub(crate) fn order(&mut self, asker: &Asker, audience: Audience, deed: Deed, patience: Duration) -> u64 {
        let question = match deed {
            Deed::List { limit: 1.., .. } | Deed::Rooms { .. } => Question::Sockets,
            Deed::List { limit: 0, .. } | Deed::Join(_) | Deed::Leave(_) | Deed::Disconnect(_) | Deed::Flush(_) => {
                Question::Reach
            }
        };
        if let Some(why) = self.refusal(asker.key, question.weight(), None) {
            return self.decide(asker, Err(why));
        }
        let token = self.file(asker, question).token;
        let order = Order { giver: self.context.node, audience, deed };
        self.tasks.push(Task::Carry(Carry { order, back: Giver::Question { token, patience } }));
        token
    }

    /// Another node gives an order.
    pub(super) fn handle_peer_order(&mut self, order: Order, responder: Responder) {
        self.tasks.push(Task::Carry(Carry { order, back: Giver::Peer(responder) }));
    }

    /// What came of an order of this shard.
    pub(crate) fn handle_carried(&mut self, token: u64, carried: Carried) {
        let Some(pending) = self.take_pending(token) else { return };
        let outcome = match pending.question {
            Question::Sockets => Outcome::Listed(carried),
            Question::Publish(..)
            | Question::Join(_)
            | Question::History(_)
            | Question::Presence
            | Question::Reach
            | Question::Union { .. }
            | Question::Recovery(_)
            | Question::Decided => Outcome::Reached(carried),
        };
        self.resolve(pending.asker, pending.then, Ok(outcome));
    }

    /// Does this shard's part.
    pub(super) fn handle_order(&mut self, order: &Arc<Order>, to: oneshot::Sender<Done>, now: Instant) {
        let namespace = &order.audience.namespace;
        let sockets = self.audience(&order.audience).into_iter().filter_map(|key| self.asker(key, namespace));
        let sockets: Vec<Asker> = sockets.collect();
        let done = Done { count: sockets.len() as u64, ..Done::default() };
        match &order.deed {
            Deed::List { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
                let sockets = self.tell_about(sockets, after, limit, now);
                reply(to, merged(vec![Done { sockets, ..done }], limit));
            }
            Deed::Join(rooms) => self.join_all(&sockets, rooms, Joining { left: 0, done, to }, now),
            Deed::Leave(_) | Deed::Disconnect(_) | Deed::Flush(_) => self.carry_out_behind(order, sockets, to, now),
            Deed::Rooms { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
                let rooms = self.tell_about_rooms(namespace, &sockets, after, limit);
                reply(to, merged(vec![Done { sockets: rooms, ..done }], limit));
            }
        }
    }

    /// The rooms that these sockets are in, and how many of them each has, of one more than are wanted. The rooms of their
    /// own ids are not among them.
    fn tell_about_rooms(&self, namespace: &str, sockets: &[Asker], after: &ByteString, limit: usize) -> Vec<Told> {
        let mut members: BTreeMap<&str, u64> = BTreeMap::new();
        for room in sockets.iter().filter_map(|socket| self.socket_of(socket)).flat_map(|socket| &socket.rooms) {
            let room = self.rooms.get(*room).filter(|room| !room.is_namespace() && room.key.namespace() == namespace);
            if let Some(room) = room.map(|room| room.key.room()).filter(|room| *room > &**after) {
                *members.entry(room).or_default() += 1;
            }
        }
        let told = members.into_iter().filter(|(room, _)| self.place_of(room).is_none()).take(limit.saturating_add(1));
        told.map(|(room, members)| Told { id: room.into(), body: members.to_string().into() }).collect()
    }

    /// What others are told of sockets, of one more than are wanted, so that it shows that there are more.
    fn tell_about(&self, mut sockets: Vec<Asker>, after: &ByteString, limit: usize, now: Instant) -> Vec<Told> {
        sockets.retain(|socket| socket.socket > *after);
        let wanted = limit.saturating_add(1);
        if sockets.len() > wanted {
            sockets.select_nth_unstable_by(wanted, |a, b| a.socket.cmp(&b.socket));
            sockets.truncate(wanted);
        }
        let told = sockets.iter().filter_map(|asker| {
            let body = serde_json::to_string(&self.info(asker.key, self.socket_of(asker)?, now)).ok()?;
            Some(Told { id: asker.socket.clone(), body: body.into() })
        });
        told.collect()
    }

    fn info(&self, key: ConnKey, socket: &connection::Socket, now: Instant) -> SocketInfo {
        let rooms = socket.rooms.iter().filter_map(|room| self.rooms.get(*room));
        let rooms = rooms.filter(|room| !room.is_namespace() && *room.key.room() != *socket.id);
        let identity = socket.identity.as_deref();
        SocketInfo {
            id: socket.id.to_string(),
            user: identity.and_then(|identity| identity.user.as_ref()).map(ToString::to_string),
            info: identity.and_then(|identity| identity.shown_info()).map(ToOwned::to_owned),
            rooms: rooms.map(|room| room.key.room().to_owned()).collect(),
            connection: self.connection_info(key, now),
        }
    }

    fn connection_info(&self, key: ConnKey, now: Instant) -> Option<ConnectionInfo> {
        let connection = self.connections.get(key)?;
        let transport = metrics::Transport::from(connection.session.transport());
        Some(ConnectionInfo {
            id: format!("{}-{}-{}", self.context.node.0, self.shard, key.serial),
            node: self.settings.config.cluster.node.clone(),
            transport: transport.as_str().to_owned(),
            address: connection.address,
            age_s: self.second(now).saturating_sub(connection.opened),
        })
    }

    fn join_all(&mut self, sockets: &[Asker], rooms: &[ByteString], mut joining: Joining, now: Instant) {
        joining.left = sockets.len() * rooms.len();
        if joining.left == 0 {
            return reply(joining.to, joining.done);
        }
        let order = self.joining.insert(joining);
        for socket in sockets {
            for room in rooms {
                let entry = Entry { want: Want::Settled, ..Entry::PLAIN };
                let token = self.join(socket, &RoomKey::new(&socket.namespace, room), entry, now);
                self.set_then(token, Then::Order(order));
            }
        }
    }

    /// A join that an order asked for is answered.
    pub(super) fn handle_ordered_join(&mut self, order: usize, refused: bool) {
        let Some(joining) = self.joining.get_mut(order) else { return };
        joining.left = joining.left.saturating_sub(1);
        joining.done.refused += u64::from(refused);
        if joining.left == 0 {
            let Joining { done, to, .. } = self.joining.remove(order);
            reply(to, done);
        }
    }
}

impl ConnKey {
    /// Where whoever speaks without a socket has a place: no table has so many. Odd serials are theirs when they look.
    pub(super) const SPEAKERS: u32 = u32::MAX;
}

/// Who speaks without a socket. What each leaves unanswered is bounded by itself, as it is for each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speaker {
    /// The program that embeds this node.
    Program,
    /// Whoever calls the HTTP API.
    Api,
    /// Others, over a bridge.
    Bridge,
    /// Orders that wait for rooms (`settling`): however many they are, they keep no program from speaking.
    Order,
}

impl Speaker {
    pub(super) fn asker(self) -> Asker {
        let key = ConnKey { index: ConnKey::SPEAKERS, serial: 2 * self as u32 };
        Asker { key, namespace: ByteString::new(), socket: ByteString::new() }
    }

    /// Whether it is this one who asks.
    pub(super) fn is(self, asker: &Asker) -> bool {
        asker.key == self.asker().key
    }

    /// Where it comes from what somebody publishes.
    pub(super) fn source(asker: &Asker) -> Source {
        match asker.key.index {
            ConnKey::SPEAKERS if Speaker::Api.is(asker) => Source::Api,
            ConnKey::SPEAKERS if Speaker::Bridge.is(asker) => Source::Redis,
            ConnKey::SPEAKERS => Source::Program,
            _ => Source::Client,
        }
    }
}

/// Nobody in particular.
pub(super) fn nobody() -> Asker {
    Speaker::Program.asker()
}
