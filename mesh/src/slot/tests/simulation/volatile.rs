//! Volatile messages in the simulator: published by random nodes at random times, and checked.
//!
//! Invariants: no shard receives a volatile message twice, and no node stores one. Once the cluster has converged,
//! every shard with a member receives them all.

use std::collections::BTreeSet;

use super::{Event, Input, Ms, Simulation};
use crate::{
    room::RoomKey,
    slot::{Publish, RequestId},
    wire::message::{FLAG_VOLATILE, Frame},
};

/// One delivery of a volatile message: its number, the node, the node's generation and the shard.
type Delivery = (u64, usize, u64, u8);

/// The number of volatile messages published, and their deliveries.
#[derive(Debug, Default)]
pub(super) struct VolatileTraffic {
    published: u64,
    deliveries: BTreeSet<Delivery>,
}

/// The request id of every volatile publish. The immediate reply is ignored.
pub(super) const REQUEST_ID: RequestId = RequestId { shard: 0, token: 0 };

/// A volatile publish. Its payload does not decode as a `Key`, so the checker ignores it.
pub(super) fn publish(room: &RoomKey, number: u64) -> Publish {
    let payload = [b"v".as_slice(), &number.to_be_bytes()].concat().into();
    let (id, from) = Default::default();
    Publish { room: room.clone(), flags: FLAG_VOLATILE, id, from, except: Vec::new(), payload }
}

fn decode(payload: &[u8]) -> Option<u64> {
    payload.strip_prefix(b"v").and_then(|number| Some(u64::from_be_bytes(number.try_into().ok()?)))
}

impl Simulation {
    /// Publishes a volatile message from a random node, and schedules the next one.
    pub(super) fn publish_random_volatile(&mut self) {
        if self.publishing {
            let next = self.plan.volatile_every / 2 + self.rng.below(self.plan.volatile_every);
            self.schedule(next, Event::PublishVolatile);
        }
        let room = self.index_below(self.rooms.len());
        if let Some(at) = self.some_node() {
            self.publish_volatile(at, room);
        }
    }

    fn publish_volatile(&mut self, at: usize, room: usize) -> u64 {
        self.volatile.published += 1;
        let number = self.volatile.published;
        self.count("volatile published");
        self.input(at, Input::PublishVolatile { room, number });
        number
    }

    /// Records the delivery of a volatile message to a shard, and checks that it is no duplicate.
    pub(super) fn record_volatile(&mut self, at: usize, shard: u8, frame: &Frame) {
        let Some(number) = decode(&frame.payload) else { return };
        self.count("volatile delivered");
        if !self.volatile.deliveries.insert((number, at, self.nodes[at].generation, shard)) {
            self.checker.report(format!("duplicate: volatile message {number} again for shard {shard} of node {at}"));
        }
    }

    /// Checks that a frame that a node stores is not volatile.
    pub(super) fn must_not_be_volatile(&mut self, at: usize, frame: &Frame) {
        if frame.is_volatile() {
            self.checker.report(format!("node {at} stores a volatile message: {frame:?}"));
        }
    }

    /// Checks in a converged cluster that a volatile message from every node to every room reaches every shard with a
    /// member. A node may still be paused briefly, so this tries up to three times, within the lifetime of a stale
    /// lease.
    pub(super) fn check_volatile_delivery(&mut self) -> Option<()> {
        let mut undelivered = Vec::new();
        for _ in 0..3 {
            undelivered = self.missing_deliveries()?;
            if undelivered.is_empty() {
                return Some(());
            }
        }
        self.checker
            .report(format!("undelivered volatile messages (message, node, generation, shard): {undelivered:?}"));
        None
    }

    fn missing_deliveries(&mut self) -> Option<Vec<Delivery>> {
        const WITHIN: Ms = 2_000;
        let nodes: Vec<usize> = (0..self.nodes.len()).filter(|at| self.nodes[*at].takes_clients()).collect();
        let mut expected = Vec::new();
        for room in 0..self.rooms.len() {
            let shards = nodes.iter().flat_map(|at| [(*at, 0), (*at, 1)]);
            let members: Vec<(usize, u8)> = shards.filter(|(at, shard)| self.has_member(*at, *shard, room)).collect();
            for from in &nodes {
                let number = self.publish_volatile(*from, room);
                let delivery = |(at, shard): &(usize, u8)| (room, (number, *at, self.nodes[*at].generation, *shard));
                expected.extend(members.iter().map(delivery));
            }
        }
        self.pass(WITHIN)?;
        // Members that left meanwhile are not expected to receive the message.
        let stays = |(room, (_, at, _, shard)): &(usize, Delivery)| self.has_member(*at, *shard, *room);
        let undelivered = expected.into_iter().filter(stays).map(|(_, delivery)| delivery);
        Some(undelivered.filter(|delivery| !self.volatile.deliveries.contains(delivery)).collect())
    }
}
