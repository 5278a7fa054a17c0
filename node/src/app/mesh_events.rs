//! Routes the events of the mesh to the shards that they concern.
//!
//! Invariants:
//! - It runs on the mesh thread and never blocks.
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
        forward::Errand,
        message::DecodeError,
        request::Request,
        survey::{self, Said},
    },
};
use protocol::{sid::Sid, socketio::Args};

use crate::{
    cluster::{changes, figures, load, rebalance::Rebalancer, revocation::Revocations},
    extensions::backend::{Webhooks, socket_backup},
    metrics,
    shard::{
        commands::Order,
        context::Context,
        counters::note_dropped,
        forwarded::Forwarded,
        gateway::{Back, Report, Survey},
        handler::Audience,
        message::{HandlerMessage, Message, PeerMessage},
    },
    state::{
        auth::Revoked,
        health::Fact,
        replicated_set::{self, Facts as _},
        tombstones::Forgotten,
    },
    util::clock,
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
    /// Creates a router for the shards of `context`.
    pub(crate) fn new(context: Arc<Context>, rebalancer: Arc<Rebalancer>, webhooks: Option<Arc<Webhooks>>) -> Peers {
        Peers { context, rebalancer, webhooks, view: ArcSwapOption::empty() }
    }

    fn everybody(&self, message: impl Fn() -> Message) {
        for shard in &self.context.shards {
            shard.send(message());
        }
    }

    fn to_slot(&self, slot: u16, message: Message) {
        let shard = self.context.shard_of_slot(slot);
        self.context.shards[usize::from(shard)].send(message);
    }

    /// Routes an event for one socket of this node.
    fn direct(&self, from: mesh::NodeId, frame: Bytes) {
        match Direct::decode(frame) {
            Ok(direct) => {
                if let Some(shard) = self.context.shards.get(usize::from(direct.shard)) {
                    shard.send(Message::Handler(HandlerMessage::Direct(direct)));
                }
            }
            Err(error) => self.drop(from, &error),
        }
    }

    /// Routes a broadcast that expects acks to all shards, or a report on one to the shard that started it.
    fn survey(&self, from: mesh::NodeId, frame: Bytes) {
        match Said::decode(frame) {
            Ok(Said::Survey(survey)) => {
                let survey = Arc::new(asked_by(from, survey));
                self.everybody(|| Message::Handler(HandlerMessage::Survey(survey.clone())));
            }
            Ok(Said::Report(survey::Report { shard, survey, what })) => {
                let report = match what {
                    survey::What::Asked { clients, shards } => {
                        Report::Asked { clients: usize::try_from(clients).unwrap_or(usize::MAX), shards }
                    }
                    survey::What::Answer { json, attachments } => Report::Answer(Args { json, attachments }),
                    survey::What::Silence => Report::Silence,
                };
                if let Some(shard) = self.context.shards.get(usize::from(shard)) {
                    shard.send(Message::Handler(HandlerMessage::Report { from, survey, report }));
                }
            }
            Err(error) => self.drop(from, &error),
        }
    }

    fn drop(&self, from: mesh::NodeId, error: &DecodeError) {
        note_dropped(&self.context.metrics, from, error);
    }

    fn frame(&self, from: mesh::NodeId, frame: Bytes) {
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
        if Said::is(&frame) {
            return self.survey(from, frame);
        }
        match Address::peek(&frame) {
            Ok(Address::Slot(slot)) => self.to_slot(slot, Message::Peer(PeerMessage::Frame { from, frame })),
            Ok(Address::Everybody) => {
                self.everybody(|| Message::Peer(PeerMessage::Frame { from, frame: frame.clone() }));
            }
            Err(error) => self.drop(from, &error),
        }
    }

    /// Handles a peer's request. An undecodable one is refused by dropping its responder.
    fn request(&self, from: mesh::NodeId, body: &Bytes, responder: Responder) {
        match Request::decode(body) {
            Ok(Request::Figures) => {
                responder.answer(figures(&self.context).encode());
            }
            Ok(Request::Load) => responder.answer(load(&self.context).encode()),
            Ok(Request::Balance(balance)) => {
                responder.answer(self.rebalancer.handle(balance).encode());
            }
            Ok(Request::Facts { kind, said }) => {
                let known = match kind {
                    Forgotten::KIND => replicated_set::handle(&*self.context.forgotten, said),
                    Revoked::KIND => replicated_set::handle(&Revocations(&self.context), said),
                    // Without webhooks this node would not report the backed-up sockets, so it confirms without storing
                    // them.
                    socket_backup::KIND => {
                        self.webhooks.as_ref().map_or(Some(Vec::new()), |hooks| hooks.inherit(from, said))
                    }
                    _ => None,
                };
                match known {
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
            Ok(Request::Sockets { audience, deed }) => {
                let order = Order::from_wire(from, &audience, &deed);
                // Any shard will do, since it only collects the results of all shards.
                if let (Some(order), Some(shard)) = (order, self.context.shards.first()) {
                    shard.send(Message::Peer(PeerMessage::Order { order, responder }));
                }
            }
            Err(error) => tracing::debug!(%error, "refused an undecodable request from a peer"),
        }
    }

    /// Routes a client request that another node forwarded. If the session is not on this node, dropping the pipe
    /// refuses it.
    fn pipe(&self, from: mesh::NodeId, head: &[u8], pipe: Box<Pipe>) {
        let errand = match Errand::decode(head) {
            Ok(errand) => errand,
            Err(error) => return tracing::debug!(%from, %error, "refused an undecodable forwarded request from a peer"),
        };
        let sid = self.context.sid_keys.find(|key| Sid::parse(errand.sid, key).ok());
        let shard = sid.and_then(|sid| Some((sid, self.context.shard_of(&sid)?)));
        if let Some((sid, shard)) = shard {
            let forwarded = Forwarded { what: errand.what, sid, pipe };
            self.context.shards[usize::from(shard)].send(Message::Peer(PeerMessage::Forwarded(forwarded)));
        }
    }
}

/// Converts a peer's broadcast ack for this node's shards.
fn asked_by(from: mesh::NodeId, survey: survey::Survey) -> Survey {
    let survey::Survey { shard, survey, id, timeout_ms, namespace, rooms, except, payload } = survey;
    Survey {
        audience: Audience { namespace, rooms: rooms.into(), except },
        id,
        payload,
        due: clock::now() + Duration::from_millis(timeout_ms.into()),
        back: Back { node: from, shard, survey },
    }
}

impl Handler for Peers {
    fn handle(&self, event: Event) {
        match event {
            Event::View(view) => {
                tracing::info!(view = view.version, members = view.members.len(), "the cluster changed");
                if view.members.len() > 1 {
                    self.context.health.set(Fact::Joined, true);
                }
                if let Some(before) = self.view.swap(Some(view.clone())) {
                    changes(&before, &view).for_each(|event| {
                        self.context.metrics.member_changes.of(event).inc();
                    });
                }
                self.everybody(|| Message::Peer(PeerMessage::View(view.clone())));
            }
            Event::LinkUp { node, generation } => {
                tracing::info!(%node, generation, "link up");
                self.everybody(|| Message::Peer(PeerMessage::LinkUp { node, generation }));
            }
            Event::LinkDown { node, generation, reason } => {
                tracing::warn!(%node, generation, reason, "link down");
                self.everybody(|| Message::Peer(PeerMessage::LinkDown(node)));
            }
            Event::Frame { from, lane: _, frame } => self.frame(from, frame),
            Event::Request { from, body, responder } => self.request(from, &body, responder),
            Event::Pipe { from, head, pipe } => self.pipe(from, &head, pipe),
        }
    }

    async fn ready(&self, lane: u8) {
        let shards = self.context.shards.len();
        for (_, shard) in self.context.shards.iter().enumerate().filter(|(shard, _)| meets(lane, *shard, shards)) {
            shard.ready().await;
        }
    }
}

/// Whether a lane can carry frames for a shard. Slots map to lanes and to shards by modulo, so the two share a slot
/// exactly if they are congruent modulo the greatest common divisor of the two counts.
fn meets(lane: u8, shard: usize, shards: usize) -> bool {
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
                    assert_eq!(meets(lane, shard, shards), has, "lane {lane}, shard {shard} of {shards}");
                }
                // A frame addressed to one shard uses the lane of that shard's number.
                assert!(
                    (0..shards).filter(|shard| shard % 4 == usize::from(lane)).all(|shard| meets(lane, shard, shards))
                );
            }
        }
    }
}
