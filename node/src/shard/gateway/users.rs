//! The users of this shard's sockets, as the queries of `room_users` and the buckets of `online` need them.
//!
//! Invariant: in worker mode a user is a member of its bucket's presence list for as long as it has a socket here.

use std::time::Instant;

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Answer, Publish, Want},
    wire::term::Term,
};

use super::{
    outgoing::Outgoing,
    pending::{PendingRequests, Request},
    slots::SlotDriver,
};
use crate::{
    auth::identity::Identity,
    formats::conn_key::ConnKey,
    shard::{
        connection::clients::Clients,
        env::Env,
        online::{self, Members, Online},
        room::{Room, Rooms},
        socket_ref::{Requester, SocketRef},
        survey::{Part, Survey, Wanted, summary},
    },
};

/// Borrows the parts of the gateway that follow the users of sockets.
pub(super) struct Users<'a> {
    pub(super) env: &'a Env,
    pub(super) clients: &'a mut Clients,
    pub(super) rooms: &'a mut Rooms,
    pub(super) members: &'a mut Members,
    pub(super) online: &'a mut Online,
    pub(super) slots: BucketSlots<'a>,
}

/// The slots as the buckets of `shard::online` use them.
pub(super) struct BucketSlots<'a> {
    pub(super) driver: &'a mut SlotDriver,
    pub(super) pending: &'a mut PendingRequests,
    pub(super) outgoing: &'a mut Outgoing,
    pub(super) now: Instant,
}

impl Users<'_> {
    /// Replaces a socket's identity, and returns the previous one.
    pub(super) fn replace_identity(&mut self, socket: &SocketRef, identity: Option<Identity>) -> Option<Box<Identity>> {
        let socket = self.clients.socket_mut(socket)?;
        for id in &socket.rooms {
            self.rooms.get_mut(*id).into_iter().for_each(Room::forget_user_summary);
        }
        let user = identity.as_ref().and_then(|identity| identity.user.clone());
        let before = std::mem::replace(&mut socket.identity, identity.map(Box::new));
        if self.env.settings.config.workers.enabled
            && let Some((room, id)) = user.and_then(|user| self.members.add(self.env, &user))
        {
            self.slots.driver.enter_presence(&room, id, self.slots.outgoing);
        }
        self.release(before.as_deref());
        before
    }

    /// Stops counting a socket that had this identity.
    pub(super) fn release(&mut self, identity: Option<&Identity>) {
        if let Some((room, id)) = identity.and_then(|it| self.members.remove(self.env, it.user.as_ref()?)) {
            self.slots.driver.withdraw_presence(&room, id, self.slots.outgoing);
        }
    }

    /// Adds this shard's members of a room to a query.
    pub(super) fn survey(&mut self, survey: &Survey) {
        let (key, wanted, clients) = (survey.room(), survey.wanted(), &*self.clients);
        let identity = |member: &ConnKey| clients.get(*member)?.socket(key.namespace())?.identity.as_deref();
        let room = self.rooms.find(key).and_then(|id| self.rooms.get_mut(id));
        // A socket is in the room of its id without being listed there.
        if let Some(socket) = clients.find_socket(key.room()).filter(|socket| socket.namespace == key.namespace())
            && room.as_ref().is_none_or(|room| !room.contains(&socket.key))
        {
            survey.add(Part::of([identity(&socket.key)].into_iter(), wanted));
        }
        let Some(room) = room else { return };
        survey.add(match wanted {
            Wanted::Count => Part::of_summary(room.user_summary(|room| summary(room.members().map(identity)))),
            Wanted::Page { .. } => Part::of(room.members().map(identity), wanted),
        });
    }

    pub(super) fn handle_answer(&mut self, request: (u8, u64), answer: Answer) {
        self.online.note_answer(self.env, request, answer, &self.slots, self.slots.now);
    }

    /// Passes the changes of the presence lists to the buckets, and runs those.
    pub(super) fn run(&mut self) {
        let now = self.slots.now;
        for id in self.slots.driver.take_changed_users() {
            self.online.note_member(self.env, &id, &self.slots, now);
        }
        self.online.run(self.env, &mut self.slots, now);
    }
}

impl online::Slots for BucketSlots<'_> {
    fn owns(&self, room: &RoomKey) -> bool {
        self.driver.state().owns_list(room)
    }

    fn term(&self, room: &RoomKey) -> Option<Term> {
        self.driver.replica_set(room.slot()).term
    }

    fn listed<'a>(&'a self, room: &RoomKey, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.driver.state().listed(room, prefix)
    }

    fn read(&mut self, bucket: u8, room: &RoomKey, want: Want) -> u64 {
        let ask = self.pending.insert(&Requester::Barrier.socket_ref(), Request::Bucket(bucket));
        self.driver.read_history(room, want, ask, self.outgoing);
        ask.token
    }

    fn write(&mut self, bucket: u8, room: &RoomKey, payload: Bytes) -> u64 {
        let ask = self.pending.insert(&Requester::Barrier.socket_ref(), Request::Bucket(bucket));
        let (room, none) = (room.clone(), ByteString::new());
        let publish = Publish { room, flags: 0, id: none.clone(), from: none, except: Vec::new(), payload };
        self.driver.publish(publish, ask, self.outgoing, self.now);
        ask.token
    }
}
