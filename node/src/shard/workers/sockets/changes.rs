//! Applies joins and leaves to a socket's rooms, and notifies the socket's worker of those that it did not request.
//!
//! Invariant: once a worker and the node have read each other's frames, both list the same rooms for a socket.

use std::time::Instant;

use bytestring::ByteString;
use mesh::room::RoomKey;

use super::membership::{Membership, member};
use crate::{
    formats::conn_key::ConnKey,
    shard::{
        socket_ref::SocketRef,
        workers::{
            clients::unseen::Reported,
            delivery::selection::{Keys, room_key},
            host::Host,
        },
    },
    worker::{
        causes::Cause,
        command::{Bulk, BulkAction, Change, Target},
        link::Link,
        room_types::{self, Member, Part, RoomType, Step},
    },
};

/// A view for changing the rooms of one socket.
pub(crate) struct Changes<'a, G> {
    gateway: &'a mut G,
    socket: &'a SocketRef,
    /// Whether the socket's worker distinguishes the numeric room name 7 from the string "7".
    has_types: bool,
    now: Instant,
}

impl<'a, G: Host> Changes<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, socket: &'a SocketRef, now: Instant) -> Changes<'a, G> {
        let has_types = gateway.workers().link_of(socket.key).is_some_and(|link| link.hello().types);
        Changes { gateway, socket, has_types, now }
    }

    /// Applies a join or leave that the socket's own worker has sent for this one socket.
    ///
    /// It precedes the changes that the worker has not confirmed. If the worker knew of the last of those from another
    /// node, as `known` shows, it also follows them, and is reported like another worker's change.
    pub(crate) fn apply(&mut self, change: &Change, known: &[Cause]) {
        let mut report = Vec::new();
        for name in change.rooms() {
            let (name, kind) = self.parse(name);
            let (room, step) = (room_key(&self.socket.namespace, name), Step { joins: change.joins(), kind });
            self.apply_own(&room, step);
            if self.gateway.workers().connections.unseen().is_known(self.socket.key, &room, known) {
                report.push(self.apply_foreign(room, step, None));
            }
        }
        self.report(report);
    }

    /// Applies a bulk join or leave to this socket. `is_own` is set if the socket's own worker issued it, and so has
    /// already applied it. Otherwise the change is reported to that worker.
    pub(crate) fn apply_bulk(&mut self, cause: Cause, target: &Target, change: &Change, is_own: bool) {
        let mut report = Vec::new();
        for (name, kind) in target.types.of(Part::Changed, change.rooms()) {
            let step = Step { joins: change.joins(), kind: kind.filter(|_| self.has_types) };
            let room = room_key(&self.socket.namespace, name);
            if is_own {
                self.apply_own(&room, step);
            } else {
                report.push(self.apply_foreign(room, step, Some(cause)));
            }
        }
        self.report(report);
    }

    /// Reports a join or leave by the HTTP API to the socket's worker. It applies to both forms of a room name, such as
    /// 7 and "7". Call this before making the change.
    pub(crate) fn note_external(&mut self, room: RoomKey, joins: bool) {
        let (step, before) = (Step { joins, kind: None }, member(self.gateway, self.socket, &room));
        Membership::new(self.gateway, self.now).replace_mark(self.socket, &room, before, before.after(step));
        self.report(vec![Reported { room, step, before, cause: None }]);
    }

    /// Reports to the socket's worker the joins or leaves in `missing`, which only the node has applied. `listed` has
    /// the socket's rooms as the worker knows them.
    pub(super) fn report_missing(&mut self, missing: &Change, listed: &[ByteString]) {
        let listed = Vec::from_iter(listed.iter().map(|name| self.parse(name)));
        let report = missing.rooms().iter().map(|name| self.parse(name)).map(|(name, kind)| {
            let kinds = listed.iter().filter(|(other, _)| *other == name).map(|(_, kind)| *kind);
            let implicit = if self.socket.socket == name { Member::Untyped } else { Member::No };
            let before = kinds.fold(implicit, |member, kind| member.after(Step { joins: true, kind }));
            Reported {
                room: room_key(&self.socket.namespace, name),
                step: Step { joins: missing.joins(), kind },
                before,
                cause: None,
            }
        });
        let report = report.collect();
        self.gateway.workers_mut().connections.notify_rooms(self.socket, report);
    }

    /// Forgets whether the socket joined each room by number or by string, if it has moved to a worker that does not
    /// distinguish the two.
    pub(super) fn adapt_to_worker(&mut self) {
        let names = self.gateway.members().room_names(self.socket).into_iter();
        let marks = names.filter(|name| !self.has_types && room_types::is_mark(name));
        for mark in Vec::from_iter(marks.map(|name| RoomKey::new(&self.socket.namespace, name))) {
            Membership::new(self.gateway, self.now).leave(self.socket, &mark);
        }
    }

    fn parse<'n>(&self, name: &'n str) -> (&'n str, Option<RoomType>) {
        if self.has_types { room_types::parse_name(name) } else { (name, None) }
    }

    fn apply_own(&mut self, room: &RoomKey, step: Step) {
        let mut membership = Membership::new(self.gateway, self.now);
        let (before, after) = membership.resolve_own(self.socket, room, step);
        membership.set(self.socket, room, before, after);
    }

    /// Applies a change after all others, and returns its report for the socket's worker.
    fn apply_foreign(&mut self, room: RoomKey, step: Step, cause: Option<Cause>) -> Reported {
        let before = member(self.gateway, self.socket, &room);
        Membership::new(self.gateway, self.now).set(self.socket, &room, before, before.after(step));
        Reported { room, step, before, cause }
    }

    /// Notifies the socket's worker of joins or leaves. Those that changed nothing on the node are omitted, because
    /// they could undo an opposite change that the worker has just made.
    fn report(&mut self, mut report: Vec<Reported>) {
        report.retain(|it| it.before.after(it.step) != it.before);
        self.gateway.workers_mut().connections.notify_rooms(self.socket, report);
    }
}

/// The connections that a bulk join, leave or disconnect applies to.
pub(crate) struct Selection {
    /// The selected connections. For a join or leave, the issuing worker's own sockets are selected by their rooms as
    /// that worker knows them, which can lag behind this node's tables.
    pub(crate) selected: Keys,
    /// The issuing worker's own connections that match the target on this node, and have a room change (a `JOINED` or
    /// `LEFT` frame) that the worker has not confirmed yet. The worker may have learned of that change by another path,
    /// and so have meant to include them. They are therefore treated as if another worker had issued the operation.
    /// Empty if this node supervises the worker.
    pub(crate) crossed: Vec<ConnKey>,
}

pub(crate) fn select(gateway: &impl Host, Bulk { target, action, .. }: &Bulk, sender: &Link) -> Selection {
    let (mut selected, mut crossed) = (gateway.selector().select(target, sender.id()), Vec::new());
    let connections = &gateway.workers().connections;
    let own = connections.unseen().keys().filter(|key| connections.belongs_to(*key, sender.id()));
    for socket in own.filter_map(|key| gateway.clients().socket_in(key, &target.namespace)) {
        let at_node = |name: &str| member(gateway, &socket, &room_key(&target.namespace, name));
        let at_worker = |name: &str| {
            let room = room_key(&target.namespace, name);
            connections.unseen().at_worker(socket.key, &room).unwrap_or_else(|| at_node(name))
        };
        if !sender.hello().is_own && target.types.selects(&target.rooms, &target.except, &socket.socket, at_node) {
            crossed.push(socket.key);
        }
        if matches!(action, BulkAction::Disconnect { .. }) {
            continue;
        }
        if target.types.selects(&target.rooms, &target.except, &socket.socket, at_worker) {
            selected.insert(socket.key);
        } else {
            selected.swap_remove(&socket.key);
        }
    }
    Selection { selected, crossed }
}
