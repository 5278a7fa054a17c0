//! The simulated links between processes. Each has four reliable, ordered lanes, and its two ends notice a failure at
//! different times.
//!
//! Invariants:
//! - The frames of a lane arrive in order. After a lost frame, no later one arrives.
//! - Each side sees link-up and link-down events in strict alternation.
//! - No frame of an older link arrives through a newer one.
//! - Random numbers are drawn only in event order, so the seed determines the run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::Ms;

/// One connection between two nodes. Side 0 is the node with the lower index.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: u64,
    /// The generations of the processes at its two ends.
    pub(super) generations: [u64; 2],
    /// The link state that each side was last notified of.
    pub(super) states: [LinkState; 2],
    /// When the link broke. Frames sent after that are lost.
    pub(super) broke: Option<Ms>,
    /// Per side: until when frames sent before the break may still arrive.
    pub(super) drains: [Ms; 2],
    /// The frames in flight, by sender and lane.
    pub(super) wires: [[VecDeque<Bytes>; 4]; 2],
    /// The arrival time of the last frame in flight, by sender and lane.
    pub(super) last: [[Ms; 4]; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    Nothing,
    Up,
    Down,
}

/// All links and partitions.
#[derive(Default)]
pub(super) struct Network {
    links: BTreeMap<(usize, usize), Link>,
    /// The blocked directions as (from, to), each with the time at which it was blocked.
    pub(super) blocked: BTreeMap<(usize, usize), Ms>,
    /// The pairs that have a connection attempt scheduled.
    pub(super) dialling: BTreeSet<(usize, usize)>,
    ids: u64,
}

/// The ordered pair of two nodes, and the side of `a` in it.
pub(super) fn pair(a: usize, b: usize) -> ((usize, usize), usize) {
    if a < b { ((a, b), 0) } else { ((b, a), 1) }
}

impl Network {
    pub(super) fn open(&mut self, (a, b): (usize, usize), generations: [u64; 2]) -> u64 {
        self.ids += 1;
        let link = Link {
            id: self.ids,
            generations,
            states: [LinkState::Nothing; 2],
            broke: None,
            drains: [Ms::MAX; 2],
            wires: Default::default(),
            last: [[0; 4]; 2],
        };
        self.links.insert((a, b), link);
        self.ids
    }

    pub(super) fn link(&mut self, a: usize, b: usize) -> Option<(&mut Link, usize)> {
        let (pair, side) = pair(a, b);
        self.links.get_mut(&pair).map(|link| (link, side))
    }

    /// The link between two nodes if it has this `id`, and the side of `a`.
    pub(super) fn link_with_id(&mut self, a: usize, b: usize, id: u64) -> Option<(&mut Link, usize)> {
        self.link(a, b).filter(|(link, _)| link.id == id)
    }

    pub(super) fn close(&mut self, pair: (usize, usize)) {
        self.links.remove(&pair);
    }

    pub(super) fn pairs(&self) -> Vec<(usize, usize)> {
        self.links.keys().copied().collect()
    }

    /// Whether `a` considers its link to `b` up.
    pub(super) fn is_up(&mut self, a: usize, b: usize) -> bool {
        self.link(a, b).is_some_and(|(link, side)| link.states[side] == LinkState::Up)
    }

    /// Whether the node is affected by any partition.
    pub(super) fn is_partitioned(&self, at: usize) -> bool {
        self.blocked.keys().any(|(a, b)| *a == at || *b == at)
    }

    /// Whether traffic from `from` to `to` is blocked.
    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked.contains_key(&(from, to))
    }

    /// Whether traffic between two nodes is blocked in either direction.
    pub(super) fn are_partitioned(&self, a: usize, b: usize) -> bool {
        self.is_blocked(a, b) || self.is_blocked(b, a)
    }
}
