//! The services that every part of the protocol uses: time, failure detection, output, flow control and the store.
//!
//! [`Context`] holds one of each, and the other components take it as their last argument. It holds no term, log or
//! subscription of any slot, and calls none of those components.

use std::time::Instant;

use bytes::Bytes;

use super::api::{Config, Output};
use crate::{
    NodeId,
    wire::{
        message::{Control, Frame},
        notice::Notice,
        term::{Incarnation, TermMessage},
    },
};

mod announcements;
mod disk;
mod durable_replies;
mod edits;
mod former_members;
mod liveness;
mod outputs;
mod pace;
mod removals;
mod scans;
mod stats;
mod stores;
mod timers;

use announcements::Announcements;
pub(crate) use disk::Disk;
use durable_replies::DurableReplies;
pub(crate) use durable_replies::HeldReply;
use liveness::Liveness;
pub(crate) use liveness::REACHABLE_WITHIN;
pub(crate) use outputs::{Due, Outputs};
use pace::Pace;
pub(crate) use pace::lane_of;
pub(crate) use scans::ScanPurpose;
use scans::Scans;
use stats::Stats;
use stores::Stores;
use timers::{IdlePace, Timers};
pub(crate) use timers::{RETRY, Sweep, ticks_in};

/// The services that all protocol components of one shard share, such as timers, failure detection and the output
/// queue.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: Config,
    pub(crate) timers: Timers,
    pub(crate) liveness: Liveness,
    pub(crate) outputs: Outputs,
    pub(crate) announcements: Announcements,
    pub(crate) pace: Pace,
    pub(crate) disk: Disk,
    pub(crate) durable_replies: DurableReplies,
    pub(crate) scans: Scans,
    pub(crate) stores: Stores,
    pub(crate) stats: Stats,
}

impl Context {
    /// Whether `node` is this one, or has a link to it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.config.node || self.liveness.is_linked(node)
    }

    pub(super) fn new(config: Config) -> Context {
        let me = Incarnation { node: config.node, generation: config.generation };
        Context {
            timers: Timers::default(),
            liveness: Liveness::new(me, config.limits.cold),
            outputs: Outputs::default(),
            announcements: Announcements::default(),
            pace: Pace::default(),
            disk: Disk::new(&config.heads),
            durable_replies: DurableReplies::default(),
            scans: Scans::default(),
            stores: Stores::default(),
            stats: Stats::default(),
            config,
        }
    }

    /// This node's current incarnation.
    pub(super) fn me(&self) -> Incarnation {
        Incarnation { node: self.config.node, generation: self.config.generation }
    }

    /// Sends a frame in the lane of `slot`, if the peer has a link.
    pub(super) fn send(&mut self, to: NodeId, slot: u16, frame: Bytes) {
        if self.liveness.is_linked(to) {
            for (number, term) in self.announcements.take(to) {
                self.send_term_message_to_node(number, to, TermMessage::Exists(term));
            }
            let lane = lane_of(slot);
            self.pace.note(to, lane, frame.len());
            self.outputs.push_back(Output::Send { to, lane, frame });
        }
    }

    /// Sends a message about the slot's term, if the link leads to exactly that incarnation.
    pub(super) fn send_term_message(&mut self, number: u16, to: Incarnation, message: TermMessage) {
        if self.liveness.reaches(to) {
            self.send_term_message_to_node(number, to.node, message);
        }
    }

    /// Sends a message about the slot's term to any incarnation of a node.
    pub(super) fn send_term_message_to_node(&mut self, number: u16, to: NodeId, message: TermMessage) {
        self.send(to, number, Control::Slot { slot: number, say: message }.encode());
    }

    /// Sends a volatile frame, which a full lane may drop. Without a link it is counted as undeliverable.
    pub(super) fn send_best_effort(&mut self, to: Option<NodeId>, slot: u16, frame: &Bytes) {
        match to.filter(|to| self.liveness.is_linked(*to)) {
            Some(to) => self.outputs.push_back(Output::Toss { to, lane: lane_of(slot), frame: frame.clone() }),
            None => self.stats.undeliverable += 1,
        }
    }

    /// Encodes a volatile frame once and sends it to each of `nodes`.
    pub(super) fn multicast_best_effort(&mut self, nodes: &[NodeId], frame: &Frame) {
        if nodes.is_empty() {
            return;
        }
        let bytes = frame.encode();
        for node in nodes {
            self.send_best_effort(Some(*node), frame.slot, &bytes);
        }
    }

    /// Begins a tick if one is due, and returns whether it did. Also sends the heartbeats and [`Notice`] messages that
    /// are due.
    pub(super) fn begin_tick(&mut self, now: Instant) -> bool {
        // An idle shard skips its periodic ticks, which must not be mistaken for a pause of the process. Discount them
        // only if all peers are responsive, because a silent peer may mean that the process really was paused.
        if self.timers.skipped_tick().is_some() && self.liveness.is_calm(now) {
            self.timers.forget_sleep(now);
        }
        let Some(tick) = self.timers.begin_tick(now) else { return false };
        if tick.is_late {
            self.liveness.reset_timeouts(now);
        }
        if tick.heartbeat_due {
            for node in self.liveness.linked().collect::<Vec<_>>() {
                self.send(node, u16::from(self.config.shard), Control::Beat.encode());
            }
        }
        self.outputs.flush_gaps();
        self.liveness.update_settled(now);
        self.send_notices();
        true
    }

    /// At the end of a tick, decides when the next tick is due if no slot has work. The node always ticks before any
    /// peer can time out.
    ///
    /// An idle shard *sleeps*: it skips ticks and sends no heartbeats. Shard 0 never sleeps. Nor does shard 1 once it
    /// has slots, so that one stalled shard does not stop the node's heartbeats.
    pub(super) fn choose_idle_pace(&mut self, has_slots: bool, has_work: bool, now: Instant) {
        let stays_awake = has_work || self.config.shard == 0 || (self.config.shard == 1 && has_slots);
        let pace = match self.timers.next_heartbeat(now).filter(|at| self.liveness.is_calm(*at)) {
            None => IdlePace::Usual,
            Some(at) if stays_awake => IdlePace::Heartbeat(at),
            Some(_) => IdlePace::Asleep,
        };
        self.timers.set_idle_pace(pace);
    }

    /// Sends the periodic [`Notice`] messages that are due: the state of the store, and backfill progress for draining
    /// peers.
    fn send_notices(&mut self) {
        let (state_due, advanced) = (self.stores.tick(), self.stats.progress.take_unreported());
        let lane_slot = u16::from(self.config.shard);
        for node in Vec::from_iter(self.liveness.linked()) {
            if state_due {
                self.send_store_state(node, lane_slot);
            }
            if advanced && self.liveness.leaving(node).is_some() {
                self.send(node, lane_slot, Notice::Progress.encode());
            }
        }
    }

    /// Reports to `node` whether this node's store has failed, in the lane of `slot`.
    pub(super) fn send_store_state(&mut self, node: NodeId, slot: u16) {
        if self.stores.is_attached() {
            self.send(node, slot, Notice::AppliesRemovals.encode());
            self.send(node, slot, Notice::Store { failed: self.stores.has_failed() }.encode());
        }
    }
}
