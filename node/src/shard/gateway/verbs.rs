//! What is asked in the name of a socket: publish, join, leave, read history.
//!
//! Invariants: every question is filed, has a token, and is answered once through `handle_answer` or `decide`, later than
//! the call that asked it; what one connection has open is bounded by its weight, whoever asks for it.

use std::time::Instant;

use mesh::{
    room::RoomKey,
    slot::{Ask, Publish, Stamp, Want},
    wire::{
        direct::Direct,
        message::{FLAG_VOLATILE, Refusal},
    },
};

use super::{Asker, Entry, Gateway, HISTORY_WEIGHT, JoinQuestion, OPEN_MAX, Pending, Question, payer};
use crate::{
    config::Class,
    shard::{
        connection,
        export::Outward,
        handler::{Args, Code, Identity, Refused, SayError, Then},
        message::Message,
    },
    state::auth::Gate,
    util::{clock, conn_key::ConnKey, names::Names},
};

/// So many rooms of a socket are compared by name sooner than a key is made and looked up.
const FEW_ROOMS: usize = 4;

impl Gateway {
    /// Publishes; the token of the question.
    pub(crate) fn publish(&mut self, asker: &Asker, publish: Publish, now: Instant) -> u64 {
        let shard = self.context.shard_of_slot(publish.room.slot());
        let shortage = || self.shortage(publish.flags & FLAG_VOLATILE != 0);
        if let Some(why) = self.refusal(asker.key, 1, Some(shard)).or_else(shortage) {
            return self.decide(asker, Err(why));
        }
        if let Some(place) = self.place_of(publish.room.room()) {
            let Publish { room, except, payload, .. } = publish;
            self.reach(place, Direct { shard: place.shard, room, except, payload });
            return self.decide(asker, Ok(Stamp { lineage: 0, n: 0 }));
        }
        let outward = self.outward_of(asker, &publish);
        let ask = self.file_with(asker, Question::Publish(publish.room.clone(), now), outward);
        self.note_publishing(ask.token, &publish);
        self.put(publish, ask, now);
        ask.token
    }

    /// Gives a publish to its slot, on whichever shard.
    pub(super) fn put(&mut self, publish: Publish, ask: Ask, now: Instant) {
        let shard = self.context.shard_of_slot(publish.room.slot());
        if shard == self.shard {
            self.slots.handle_publish(publish, ask, now, clock::wall_ms());
        } else {
            self.outgoing[usize::from(shard)].push(Message::Publish { publish, ask });
        }
    }

    /// A question whose answer is that of all `parts`.
    pub(crate) fn union(&mut self, asker: &Asker, parts: &[u64]) -> u64 {
        let union = self.file(asker, Question::Union { left: parts.len(), refused: None });
        parts.iter().for_each(|part| self.set_then(*part, Then::Part(union.token)));
        union.token
    }

    /// Takes a socket into a room; it is a member from the slot's answer on. The token of the question.
    pub(crate) fn join(&mut self, asker: &Asker, room: &RoomKey, entry: Entry, now: Instant) -> u64 {
        let Entry { want, replay, manner } = entry;
        let history = !matches!(want, Want::Nothing | Want::Settled);
        let entry = Entry { want: self.meant(room, want), ..entry };
        let weight = if history || manner.present { HISTORY_WEIGHT } else { 1 };
        let refused = || self.refusal(asker.key, weight, None).or_else(|| self.too_many_rooms(asker, room));
        if let Some(why) = (!room.room().is_empty()).then(refused).flatten() {
            return self.decide(asker, Err(why));
        }
        let id = self.rooms.find_or_create(room);
        if let Some(room) = self.rooms.get_mut(id) {
            room.joining += 1;
        }
        let question = JoinQuestion { room: id, history, replay, manner, cancelled: false };
        let ask = self.file(asker, Question::Join(question));
        match self.socket_of_mut(asker) {
            Some(socket) => socket.joining.push((id, ask.token)),
            None => self.cancel_join(ask.token),
        }
        if !self.hold_join(asker, id, room, entry, ask, now) {
            self.enter(asker, room, entry, ask, now);
        }
        ask.token
    }

    /// Takes a socket out of a room, or out of the way into it.
    pub(crate) fn leave(&mut self, asker: &Asker, room: &str, now: Instant) {
        let Some(id) = self.rooms.find(&RoomKey::new(&asker.namespace, room)) else { return };
        let Some(socket) = self.socket_of_mut(asker) else { return };
        let joining = socket.joining.iter().filter(|(room, _)| *room == id).map(|(_, token)| *token);
        let joining: Vec<u64> = joining.collect();
        let member = socket.rooms.iter().position(|room| *room == id).map(|at| socket.rooms.swap_remove(at));
        joining.into_iter().for_each(|token| self.cancel_join(token));
        self.note_left(asker, id, now);
        if member.is_some() {
            self.remove_member(id, asker.key, &asker.socket, now);
        }
    }

    /// Reads history; the token of the question.
    pub(crate) fn history(&mut self, asker: &Asker, room: &RoomKey, want: Want) -> u64 {
        if let Some(why) = self.refusal(asker.key, HISTORY_WEIGHT, None) {
            return self.decide(asker, Err(why));
        }
        let want = self.meant(room, want);
        let ask = self.file(asker, Question::History(room.clone()));
        let shard = self.context.shard_of_slot(room.slot());
        if shard == self.shard {
            self.slots.handle_history(room, want, ask, clock::wall_ms());
        } else {
            self.outgoing[usize::from(shard)].push(Message::History { room: room.clone(), want, ask });
        }
        ask.token
    }

    /// Who is told what becomes of a question that was asked in this turn.
    pub(crate) fn set_then(&mut self, token: u64, then: Then) {
        if let Some(pending) = usize::try_from(token).ok().and_then(|token| self.pending.get_mut(token)) {
            pending.then = then;
        }
    }

    /// The socket an asker is, if it is still there; another one may have its place.
    pub(crate) fn socket_of(&self, asker: &Asker) -> Option<&connection::Socket> {
        let socket = self.connections.get(asker.key)?.socket(&asker.namespace)?;
        (socket.id == asker.socket).then_some(socket)
    }

    /// As `socket_of`.
    pub(crate) fn socket_of_mut(&mut self, asker: &Asker) -> Option<&mut connection::Socket> {
        let socket = self.connections.get_mut(asker.key)?.socket_mut(&asker.namespace)?;
        (socket.id == asker.socket).then_some(socket)
    }

    /// The names of the rooms a socket is in.
    pub(crate) fn rooms_of(&self, asker: &Asker) -> Vec<&str> {
        let ids = self.socket_of(asker).map_or(&[][..], |socket| &socket.rooms);
        let names = ids.iter().filter_map(|id| Some(self.rooms.get(*id)?.key.room()));
        names.filter(|name| !name.is_empty() && *name != &*asker.socket).collect()
    }

    /// Whether a socket is in a room.
    pub(crate) fn is_in(&self, asker: &Asker, room: &str) -> bool {
        let ids = self.socket_of(asker).map_or(&[][..], |socket| &socket.rooms);
        if ids.len() <= FEW_ROOMS {
            return ids.iter().filter_map(|id| self.rooms.get(*id)).any(|own| own.key.room() == room);
        }
        self.rooms.find(&RoomKey::new(&asker.namespace, room)).is_some_and(|id| ids.contains(&id))
    }

    /// What names have to be like.
    pub(crate) fn names(&self) -> &Names {
        &self.context.names
    }

    /// Who says who a client is.
    pub(crate) fn gate(&self) -> &Gate {
        &self.context.gate
    }

    /// Whether a client could have sent as much: nobody else may say more.
    pub(crate) fn check_size(&self, args: &Args) -> Result<(), SayError> {
        if args.weight() > self.settings.session.max_payload {
            return Err(SayError::TooLarge);
        }
        args.check_depth(self.settings.decoder.json_depth).map_err(|_| SayError::TooDeep)
    }

    /// Whether the messages of a namespace have an order and a history.
    pub(crate) fn class_of(&self, namespace: &str) -> Class {
        self.settings.policy.class(namespace)
    }

    /// Why a question of this weight is refused now, if it is; `shard` is the one that new work would burden.
    pub(super) fn refusal(&self, key: ConnKey, weight: usize, shard: Option<u8>) -> Option<Refused> {
        if let Err(why) = self.check_in_time() {
            return Some(why);
        }
        if self.open.get(&payer(key, weight)).copied().unwrap_or(0) + weight > OPEN_MAX {
            // Reads are dear, and whoever asks for many at once asks for too much. Anything else is answered at once, unless
            // this node or the room's is behind.
            return Some(match weight {
                HISTORY_WEIGHT.. => Refused::new(Code::RateLimited, "too many unanswered reads on this connection"),
                _ => Refusal::BUSY.into(),
            });
        }
        let shard = shard?;
        // Until its last client is gone a node that stops serves them: only they can say when they go.
        if self.context.departure.last_call().is_cancelled() {
            return Some(Refusal::Draining.into());
        }
        let full = self.context.shards[usize::from(shard)].is_full();
        full.then(|| Refusal::BUSY.into())
    }

    fn too_many_rooms(&self, asker: &Asker, room: &RoomKey) -> Option<Refused> {
        let limit = self.settings.config.limits.rooms_per_socket;
        let socket = self.socket_of(asker)?;
        let member = self.rooms.find(room).is_some_and(|id| socket.rooms.contains(&id));
        // The room of the whole namespace is one of them, and the user's another: they do not count.
        let own = 1 + usize::from(socket.identity.as_deref().and_then(Identity::room).is_some());
        let full = !member && socket.rooms.len() + socket.joining.len() >= limit + own;
        full.then(|| Refused::new(Code::LimitReached, format!("a socket may be in {limit} rooms")))
    }

    pub(super) fn file(&mut self, asker: &Asker, question: Question) -> Ask {
        self.file_with(asker, question, None)
    }

    fn file_with(&mut self, asker: &Asker, question: Question, outward: Option<Box<Outward>>) -> Ask {
        let weight = question.weight();
        *self.open.entry(payer(asker.key, weight)).or_default() += weight;
        let pending = Pending { asker: asker.clone(), then: Then::Nothing, question, outward };
        Ask { shard: self.shard, token: self.pending.insert(pending) as u64 }
    }

    /// Files a question that is answered already: whoever asked is told at the end of the turn, as with any other.
    pub(super) fn decide(&mut self, asker: &Asker, outcome: Result<Stamp, Refused>) -> u64 {
        let token = self.file(asker, Question::Decided).token;
        self.decided.push((token, outcome));
        token
    }
}
