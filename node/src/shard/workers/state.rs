//! The parts of worker mode's state on one shard, and the work that they need in each turn.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, slot::Position, wire::message::Frame};

use super::{
    clients::{
        connections::Connections,
        handshakes::Handshakes,
        peers::Peers,
        recent_leaves::RecentLeaves,
        recent_takes::RecentTakes,
        resume::{Balance, Evacuations},
        sessions::Sessions,
    },
    delivery::{Output, acks::GroupAcks, doubts::Doubts, interest::Interest},
    ordering::{
        join_waits::{JoinWaits, values::Value},
        newcomers::Newcomers,
        order::Order,
        subscription::Retries,
        value_writes::ValueWrites,
    },
};
use crate::{
    config::route_by::RouteBy,
    formats::conn_key::ConnKey,
    runtime::clock,
    shard::{
        connection::clients::Clients,
        env::Env,
        room::{Rooms, overlap::is_digest},
    },
    worker::{PUBLISH_ID_PREFIX, link::Link, retained, rooms::unescape},
};

/// How often timeouts are checked while anything waits.
const TICK: Duration = Duration::from_millis(50);

/// The parts stay empty while `workers.enabled` is off. Each keeps its own state private.
#[derive(Default)]
pub(crate) struct Workers {
    pub(super) peers: Peers,
    pub(super) interest: Interest,
    pub(super) handshakes: Handshakes,
    pub(crate) connections: Connections,
    pub(super) order: Order,
    pub(super) output: Output,
    pub(super) acks: GroupAcks,
    pub(super) retries: Retries,
    pub(super) evacuations: Evacuations,
    pub(super) balance: Balance,
    pub(super) sessions: Sessions,
    pub(super) doubts: Doubts,
    pub(super) newcomers: Newcomers,
    pub(super) waits: JoinWaits,
    pub(super) value_writes: ValueWrites,
    pub(super) recent_leaves: RecentLeaves,
    pub(crate) takes: RecentTakes,
    enabled: bool,
    reads_packets: bool,
    has_had_listeners: bool,
    /// This shard's part of the gauge of held connections.
    reported_held: i64,
    next_tick: Option<Instant>,
}

impl Workers {
    pub(crate) fn new(env: &Env) -> Workers {
        Workers {
            enabled: env.settings.config.workers.enabled,
            reads_packets: env.settings.config.workers.has_late_keys() || env.settings.config.check_run().is_some(),
            peers: Peers::new(
                env.settings.config.workers.route_rules() == [RouteBy::Namespace],
                env.context.mesh.is_some(),
            ),
            interest: Interest::new(env.context.workers.room_index().clone(), env.shard),
            connections: Connections::new(env.shard),
            sessions: Sessions::after(&env.context.workers.journal().restored(), clock::now()),
            ..Workers::default()
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether packets must pass the `Router`, because they can have routing keys or `starling check` records them.
    pub(crate) fn reads_packets(&self) -> bool {
        self.reads_packets
    }

    /// Has the waiting operations examined again.
    pub(crate) fn note_wait_ended(&mut self) {
        self.order.note_wait_ended();
    }

    /// Takes a committed frame if it has to be ordered with the workers' operations. Returns whether it did.
    pub(crate) fn take_frame(&mut self, env: &Env, frame: &Arc<Frame>, rooms: &mut Rooms) -> bool {
        if self.enabled && frame.n > 0 {
            if !frame.id.starts_with(PUBLISH_ID_PREFIX) {
                env.context.workers.external().note_slot(frame.slot);
            }
            self.sessions.attempts.copy_frame(frame);
            if let Some(room) = rooms.find(&frame.room).and_then(|id| rooms.get_mut(id)) {
                room.head.handle_message(Position { lineage: frame.lineage, n: frame.n });
            }
        }
        if self.waits.has_values()
            && frame.except.iter().all(|name| is_digest(name))
            && let Some(name) = retained::index_of(&env.settings.config.replay, &frame.payload)
        {
            let event = Value::new(name, env.context.workers.values().now_us(), frame.payload.clone(), Vec::new());
            self.waits.note_live(&frame.room, event, |_| false, clock::now());
        }
        let may_be_withheld = self.newcomers.of(&frame.room).is_some() || self.waits.has_replays(&frame.room);
        self.enabled && self.order.take_frame(frame, may_be_withheld, clock::now)
    }

    /// Registers a room's new member with the order of every worker, and with the links.
    pub(crate) fn note_member(&mut self, room: &RoomKey, member: ConnKey) {
        if self.enabled {
            self.order.note_member(room, member);
            self.interest.add(unescape(room.room()));
        }
    }

    /// Has the workers' broadcasts to a room routed to this shard, although it may have no member here.
    pub(crate) fn note_listener(&mut self, room: &RoomKey) {
        if self.enabled {
            self.has_had_listeners = true;
            self.interest.add(unescape(room.room()));
        }
    }

    pub(super) fn has_had_listeners(&self) -> bool {
        self.has_had_listeners
    }

    pub(crate) fn link_of(&self, key: ConnKey) -> Option<&Link> {
        self.connections.get(key).map(|owned| &*owned.link)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.next_tick.into_iter().chain(self.retries.poll_timeout()).min()
    }

    /// Returns whether a tick is due. If so, `Driver::handle_tick` must follow.
    pub(crate) fn begin_tick(&mut self, clients: &Clients, rooms: &Rooms, now: Instant) -> bool {
        if self.poll_timeout().is_none_or(|at| now < at) {
            return false;
        }
        self.next_tick = None;
        self.acks.expire(now);
        if self.interest.needs_sweep() {
            let sockets = clients.iter().flat_map(|(_, connection)| &connection.sockets).map(|socket| &*socket.id);
            self.interest.sweep(rooms.keys().map(|room| unescape(room.room())).chain(sockets));
        }
        true
    }

    /// Sends this turn's frames to the workers, and lets their links be read further.
    pub(crate) fn end_turn(&mut self, env: &Env, now: Instant) {
        if !self.enabled {
            return;
        }
        self.interest.report(self.peers.links().map(Arc::as_ref), now);
        self.peers.flush(&env.context.metrics);
        self.order.end_turn();
        let held = i64::try_from(self.connections.moves().len()).unwrap_or(i64::MAX);
        if held != self.reported_held {
            env.context.metrics.worker_connections_held.inc_by(held - std::mem::replace(&mut self.reported_held, held));
        }
        if !self.is_idle() {
            self.next_tick.get_or_insert(now + TICK);
        }
    }

    fn is_idle(&self) -> bool {
        self.peers.is_idle()
            && self.interest.is_idle()
            && self.connections.is_idle()
            && self.order.is_idle()
            && self.output.is_idle()
            && self.acks.is_empty()
            && self.retries.is_idle()
            && self.evacuations.is_empty()
            && self.waits.is_empty()
            && self.value_writes.is_empty()
            && self.doubts.is_empty()
            && self.balance.is_idle()
            && !self.sessions.has_unwritten()
    }
}
