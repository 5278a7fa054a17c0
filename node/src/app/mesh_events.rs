//! Routes the events of the mesh to the shards that they concern.
//!
//! Invariants:
//! - It runs on the mesh thread, or for frames on a shard's thread, and never blocks.
//! - A slot's frames reach its shard in the order of their lane.
//! - Backpressure: a lane is not read while a shard with any of its slots is behind (`ready`), because the next frame
//!   may be for that shard.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use mesh::{
    Event, Handler, LANES, Pipe, Responder, SLOTS, View,
    room::RoomKey,
    wire::{
        address::{Address, Purpose},
        direct::Direct,
        forward::PageConnection,
        request::Request,
        survey::{self, SurveyMessage},
    },
};
use protocol::{sid::Sid, socketio::Args};

use crate::{
    api::{relays, status, trace, usage, zones},
    auth::Revoked,
    cluster::{
        changes, key, load, node_stats,
        rebalance::{Rebalancer, automatic},
        revocation::Revocations,
    },
    extensions::backend::{Webhooks, socket_backup},
    links::{
        directory, machines, outdated_values::OutdatedValues, presence_use::PresenceUse, readiness::baseline, session,
        vetting::Vetting,
    },
    metrics,
    runtime::{clock, mailbox},
    server,
    shard::{
        audience::Audience,
        commands::Command,
        context::Context,
        counters::note_dropped,
        message::{
            HandlerMessage, Message, PeerMessage,
            broadcast_ack::{AckReport, BroadcastAck, ReturnAddress},
        },
        room_users,
        transport::forwarded::{Forwarded, Intent},
        workers::{
            moves::audit,
            recovery::{journals, reporting},
            sockets::pages,
        },
    },
    state::{
        distance,
        health::Condition,
        heartbeats::is_heartbeat,
        repair,
        replicated_set::{self, ReplicatedSet as _},
        tombstones::Tombstones,
        withheld,
    },
    worker::emitted,
};

/// The mesh event handler, which forwards each event to the mailboxes of the shards that it concerns.
pub(crate) struct Peers {
    context: Arc<Context>,
    rebalancer: Arc<Rebalancer>,
    webhooks: Option<Arc<Webhooks>>,
    /// The previous cluster view, for counting membership changes.
    view: ArcSwapOption<View>,
}

impl Peers {
    pub(crate) fn new(context: Arc<Context>, rebalancer: Arc<Rebalancer>, webhooks: Option<Arc<Webhooks>>) -> Peers {
        Peers { context, rebalancer, webhooks, view: ArcSwapOption::empty() }
    }

    fn to_all_shards(&self, message: impl Fn() -> Message) {
        for shard in &self.context.shards {
            shard.queue_all([message()]);
        }
    }

    fn to_slot(&self, slot: u16, message: Message) {
        self.context.mailbox_of_slot(slot).queue_all([message]);
    }

    /// Routes an event for one socket of this node.
    fn direct(&self, from: mesh::NodeId, frame: Bytes) {
        match Direct::decode(frame) {
            Ok(direct) => {
                if let Some(shard) = self.context.shards.get(usize::from(direct.shard)) {
                    shard.send(Message::Handler(HandlerMessage::Direct(direct)));
                }
            }
            Err(error) => note_dropped(&self.context.metrics, from, &error),
        }
    }

    /// Routes a broadcast that expects acks to all shards, and an ack report to the shard that started the broadcast.
    fn broadcast_ack(&self, from: mesh::NodeId, frame: Bytes) {
        match SurveyMessage::decode(frame) {
            Ok(SurveyMessage::Survey(survey)) => {
                let survey = Arc::new(from_wire(from, survey));
                self.to_all_shards(|| Message::Handler(HandlerMessage::BroadcastAck(survey.clone())));
            }
            Ok(SurveyMessage::Report(survey::Report { shard, survey, what })) => {
                let report = match what {
                    survey::What::Asked { clients, shards } => {
                        AckReport::Sent { clients: usize::try_from(clients).unwrap_or(usize::MAX), shards }
                    }
                    survey::What::Answer { json, attachments } => AckReport::Ack(Args { json, attachments }),
                    survey::What::Silence => AckReport::NoAck,
                };
                if let Some(shard) = self.context.shards.get(usize::from(shard)) {
                    shard.send(Message::Handler(HandlerMessage::AckReport { from, broadcast: survey, report }));
                }
            }
            Err(error) => note_dropped(&self.context.metrics, from, &error),
        }
    }

    fn frame(&self, from: mesh::NodeId, frame: Bytes) {
        // Drop a heartbeat instead of waking the shards. They do not need it, because at each tick they look up when
        // each peer's bytes last arrived.
        if is_heartbeat(&frame) {
            return;
        }
        if Direct::is(&frame) {
            return self.direct(from, frame);
        }
        if let Some(purpose) = Purpose::peek(&frame) {
            let purpose = match purpose {
                Purpose::Publish => metrics::Purpose::Publish,
                Purpose::Keep => metrics::Purpose::Keep,
                Purpose::Show => metrics::Purpose::Show,
            };
            self.context.metrics.mesh_room_frames.of(purpose).inc();
        }
        if SurveyMessage::is(&frame) {
            return self.broadcast_ack(from, frame);
        }
        match Address::peek(&frame) {
            Ok(Address::Slot(slot)) => self.to_slot(slot, Message::Peer(PeerMessage::Frame { from, frame })),
            Ok(Address::Everybody) => {
                self.to_all_shards(|| Message::Peer(PeerMessage::Frame { from, frame: frame.clone() }));
            }
            Err(error) => note_dropped(&self.context.metrics, from, &error),
        }
    }

    /// The reply to a request that needs no waiting, or `None` to refuse it.
    fn reply(&self, from: mesh::NodeId, kind: &str, update: &[u8]) -> Option<Vec<u8>> {
        match kind {
            automatic::KIND => automatic::reply(&self.rebalancer, update),
            directory::KIND => directory::reply(&self.context),
            Vetting::KIND => replicated_set::handle(&Vetting(&self.context), update),
            PresenceUse::KIND => replicated_set::handle(&PresenceUse(&self.context), update),
            OutdatedValues::KIND => replicated_set::handle(&OutdatedValues(&self.context), update),
            usage::KIND => usage::reply(&self.context, update),
            machines::KIND => machines::reply(&self.context),
            reporting::KIND => reporting::reply(&self.context, update),
            pages::KIND => pages::reply(&self.context, update),
            baseline::KIND => baseline::reply(&self.context),
            distance::KIND => distance::reply(&self.context),
            relays::KIND => Some(relays::reply(&self.context)),
            status::facts::KIND => Some(status::facts::reply(&self.context)),
            zones::KIND => Some(zones::reply(&self.context)),
            journals::KIND => journals::reply(&self.context, update),
            withheld::KIND => self.context.withheld.reply(update),
            key::PROOFS_KIND => self.context.mesh.as_ref().map(|mesh| mesh.key_proofs(from)),
            key::retired::KIND => Some(self.context.sid_keys.retired()),
            Tombstones::KIND => replicated_set::handle(&*self.context.tombstones, update),
            crate::state::epoch_marks::EpochMarks::KIND => {
                replicated_set::handle(self.context.tombstones.marks(), update)
            }
            Revoked::KIND => replicated_set::handle(&Revocations(&self.context), update),
            // A node without webhooks never reports a failed peer's sockets, so it confirms the backup without
            // storing it.
            socket_backup::KIND => {
                self.webhooks.as_ref().map_or(Some(Vec::new()), |hooks| hooks.receive_backup(from, update))
            }
            _ => None,
        }
    }

    /// Handles a peer's request. An undecodable request is refused by dropping its responder.
    fn request(&self, from: mesh::NodeId, body: &Bytes, responder: Responder) {
        match Request::decode(body) {
            Ok(Request::Figures) => {
                responder.answer(node_stats(&self.context).encode());
            }
            Ok(Request::Load) => responder.answer(load(&self.context).encode()),
            Ok(Request::Balance(balance)) => {
                responder.answer(self.rebalancer.handle_peer(balance).encode());
            }
            Ok(Request::Facts { kind: repair::KIND, said }) => repair::serve(&self.context.store, said, responder),
            Ok(Request::Facts { kind: room_users::KIND, said }) => room_users::serve(&self.context, said, responder),
            Ok(Request::Facts { kind: trace::nodes::KIND, said }) => {
                trace::nodes::serve(&self.context, said, responder);
            }
            Ok(Request::Facts { kind: audit::KIND, said }) => audit::serve(&self.context, said, responder),
            Ok(Request::Facts { kind: emitted::KIND, said }) => {
                self.context.workers.emitted().send(emitted::Input::Peer(body.slice_ref(said), responder));
            }
            Ok(Request::Facts { kind, said: update }) => {
                match self.reply(from, kind, update) {
                    Some(known) => responder.answer(known.into()),
                    None => tracing::debug!(kind, "refused a peer's update of a replicated set"),
                };
            }
            Ok(Request::History { room, .. } | Request::Presence { room }) => {
                if let Some(room) = RoomKey::from_bytes(Bytes::copy_from_slice(room)) {
                    self.to_slot(room.slot(), Message::Peer(PeerMessage::Request { body: body.clone(), responder }));
                }
            }
            Ok(Request::Copy { slot, .. } | Request::Seats { slot }) if slot < SLOTS => {
                self.to_slot(slot, Message::Peer(PeerMessage::Request { body: body.clone(), responder }));
            }
            Ok(Request::Copy { slot, .. } | Request::Seats { slot }) => {
                tracing::debug!(slot, "refused a peer's request for an invalid slot");
            }
            Ok(Request::Sockets { audience, deed: action }) => {
                let command = Command::from_wire(from, &audience, &action);
                // Any shard can take the command: it only passes the command to all shards and collects their results.
                if let (Some(command), Some(shard)) = (command, self.context.shards.first()) {
                    shard.send(Message::Peer(PeerMessage::Command { command, responder }));
                }
            }
            Err(error) => tracing::debug!(%error, "refused an undecodable request from a peer"),
        }
    }

    /// Routes a client request that another node forwarded. If the session is not on this node, or the request is for
    /// compression and that is off, dropping the pipe refuses it.
    fn pipe(&self, from: mesh::NodeId, head: &[u8], pipe: Box<Pipe>) {
        if let Some(PageConnection { worker }) = PageConnection::decode(head) {
            return server::accept_page_connection(&self.context, from, worker, pipe);
        }
        let Some((intent, sid)) = Intent::decode(head, self.context.settings().config.compression.enabled) else {
            return tracing::debug!(%from, "refused a forwarded request that is undecodable, or needs compression");
        };
        let sid = self.context.sid_keys.find(|key| Sid::parse(sid, key).ok());
        let shard = sid.and_then(|sid| Some((sid, self.context.shard_of(&sid)?)));
        if let Some((sid, shard)) = shard {
            let forwarded = Forwarded { intent, sid, pipe };
            self.context.shards[usize::from(shard)].send(Message::Peer(PeerMessage::Forwarded(forwarded)));
        }
    }
}

/// Converts a peer's broadcast that expects acks from its wire form into the form that shards handle.
fn from_wire(from: mesh::NodeId, survey: survey::Survey) -> BroadcastAck {
    let survey::Survey { shard, survey, id, timeout_ms, namespace, rooms, except, payload } = survey;
    BroadcastAck {
        audience: Audience { namespace, rooms: rooms.into(), except },
        id,
        payload,
        due: clock::now() + Duration::from_millis(timeout_ms.into()),
        reply_to: ReturnAddress { node: from, shard, broadcast_id: survey },
    }
}

impl Handler for Peers {
    fn handle(&self, event: Event) {
        match event {
            Event::View(view) => {
                tracing::info!(view = view.version, members = view.members.len(), "the cluster changed");
                // The other side of a partition reports this side's users as offline, on a clock of its own.
                let long = self.context.settings().config.workers.offline_after / 2;
                self.context.absences.note_view(view.members.iter().chain(&view.outside), long, clock::now());
                if let Some(before) = self.view.swap(Some(view.clone())) {
                    changes(&before, &view).for_each(|event| {
                        self.context.metrics.member_changes.of(event).inc();
                    });
                    let node = &self.context;
                    if node.settings().config.has_application() {
                        node.departures.note_views([&before, &view], node.node, &node.trace, clock::wall_ms());
                    }
                }
                self.to_all_shards(|| Message::Peer(PeerMessage::View(view.clone())));
            }
            Event::LinkUp { node, generation } => {
                tracing::info!(%node, generation, "link up");
                self.context.workers.external().note_link_up(node);
                self.context.workers.journal().note_peer_linked(clock::wall_us());
                self.to_all_shards(|| Message::Peer(PeerMessage::LinkUp { node, generation }));
            }
            Event::LinkDown { node, generation, reason } => {
                // A node that shuts down closes its links on purpose.
                let has_left = self.context.settings().config.is_instance() && reason == "closed by peer: leaving";
                if !has_left && !self.context.health.is(Condition::Draining) {
                    tracing::warn!(%node, generation, reason, "link down");
                }
                self.context.workers.external().note_link_down(node, clock::now());
                self.to_all_shards(|| Message::Peer(PeerMessage::LinkDown(node)));
            }
            Event::Frame { from, lane: _, frame } => {
                // Only shards send frames, and they send their terms on every new link.
                self.context.health.note_serving_peer();
                self.frame(from, frame);
            }
            Event::Request { from, body, responder } => self.request(from, &body, responder),
            Event::Pipe { from, head, pipe } => self.pipe(from, &head, pipe),
        }
    }

    #[cfg_attr(not(test), expect(clippy::useless_conversion, reason = "tests simulate the streams"))]
    fn stream(&self, from: mesh::NodeId, head: Bytes, stream: mesh::Stream) {
        session::accept_carried(&self.context, from, head, stream.into());
    }

    fn flush(&self) {
        self.context.shards.iter().for_each(mailbox::Sender::wake);
    }

    async fn ready(&self, lane: u8) {
        let shards = self.context.shards.len();
        for (_, shard) in
            self.context.shards.iter().enumerate().filter(|(shard, _)| lane_reaches_shard(lane, *shard, shards))
        {
            shard.ready().await;
        }
    }
}

/// Whether a lane can carry frames for a shard. Slots map to lanes and to shards by modulo, so the two share a slot
/// exactly if they are congruent modulo the greatest common divisor of the two counts.
fn lane_reaches_shard(lane: u8, shard: usize, shards: usize) -> bool {
    let lanes = usize::from(LANES);
    let common = [4, 2, 1].into_iter().find(|by| lanes.is_multiple_of(*by) && shards.is_multiple_of(*by)).unwrap_or(1);
    usize::from(lane) % common == shard % common
}

#[cfg(test)]
mod tests {
    use mesh::SLOTS;

    use super::*;

    #[test]
    fn a_lane_waits_for_the_shards_of_its_slots_and_for_no_other() {
        for shards in 1..=64 {
            for lane in 0..LANES {
                for shard in 0..shards {
                    let mut slots = (0..SLOTS).filter(|slot| slot % u16::from(LANES) == u16::from(lane));
                    let has = slots.any(|slot| usize::from(slot) % shards == shard);
                    assert_eq!(lane_reaches_shard(lane, shard, shards), has, "lane {lane}, shard {shard} of {shards}");
                }
                // A frame addressed to a shard rather than a slot travels in the lane `shard % 4`, which must reach
                // that shard.
                assert!(
                    (0..shards)
                        .filter(|shard| shard % 4 == usize::from(lane))
                        .all(|shard| lane_reaches_shard(lane, shard, shards))
                );
            }
        }
    }
}
