//! The peers that have gone down without leaving, and when such a peer last returned without a restart.
//!
//! A peer that returns was frozen or cut off, so it may have acted on its own in the meantime.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use mesh::{Member, MemberState, NodeId};
use parking_lot::Mutex;

#[derive(Clone, Copy)]
struct Peer {
    generation: u64,
    down_since: Option<Instant>,
}

/// When a peer last returned from an absence of any length, and from a long one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Returns {
    pub(crate) any: Option<Instant>,
    pub(crate) long: Option<Instant>,
}

#[derive(Default)]
struct State {
    /// The peers that this node has seen running, and that have not left.
    peers: BTreeMap<NodeId, Peer>,
    returns: Returns,
    /// When a peer last came back, with or without a restart.
    back_at: Option<Instant>,
}

/// What the views of this node have shown.
#[derive(Default)]
pub(crate) struct Absences(Mutex<State>);

impl Absences {
    /// Records the members of a new view. An absence of at least `long` counts as a long one.
    pub(crate) fn note_view<'a>(&self, members: impl Iterator<Item = &'a Member>, long: Duration, now: Instant) {
        let State { peers, returns, back_at } = &mut *self.0.lock();
        for member in members {
            if member.state != MemberState::Down {
                let before = peers.insert(member.node, Peer { generation: member.generation, down_since: None });
                *back_at = before.and_then(|it| it.down_since).map(|_| now).or(*back_at);
                if let Some(since) = before.filter(|it| it.generation == member.generation).and_then(|it| it.down_since)
                {
                    *returns = Returns { any: Some(now), long: (since + long <= now).then_some(now).or(returns.long) };
                }
            } else if member.left {
                peers.remove(&member.node);
            } else if let Some(peer) = peers.get_mut(&member.node) {
                peer.down_since.get_or_insert(now);
            }
        }
    }

    pub(crate) fn down_since(&self, node: NodeId) -> Option<Instant> {
        self.0.lock().peers.get(&node)?.down_since
    }

    /// Whether a peer has been down for less than `grace`. It may still have its clients.
    pub(crate) fn has_recent(&self, grace: Duration, now: Instant) -> bool {
        self.0.lock().peers.values().filter_map(|peer| peer.down_since).any(|since| now < since + grace)
    }

    /// Whether a peer has gone down or come back within the last `period`.
    pub(crate) fn has_changed_within(&self, period: Duration, now: Instant) -> bool {
        self.has_recent(period, now) || self.0.lock().back_at.is_some_and(|at| now < at + period)
    }

    /// Whether every other absent peer went down more than `margin` before this one.
    pub(crate) fn is_only_loss(&self, node: NodeId, margin: Duration, now: Instant) -> bool {
        let lost_at = self.down_since(node).unwrap_or(now);
        self.0
            .lock()
            .peers
            .iter()
            .all(|(id, peer)| *id == node || peer.down_since.is_none_or(|at| at + margin < lost_at))
    }

    pub(crate) fn returns(&self) -> Returns {
        self.0.lock().returns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    const LONG: Duration = Duration::from_secs(5);

    fn note(absences: &Absences, generation: u64, state: MemberState, left: bool, now: Instant) {
        let addr = ([127, 0, 0, 1], 1).into();
        let member = Member { node: NodeId(1), name: String::new(), generation, addr, state, left };
        absences.note_view([&member].into_iter(), LONG, now);
    }

    #[test]
    fn only_a_peer_that_ran_and_did_not_leave_is_absent() {
        let now = clock::now();
        for (ran, left) in [(false, false), (true, true), (true, false)] {
            let absences = Absences::default();
            if ran {
                note(&absences, 1, MemberState::Alive, false, now);
            }
            note(&absences, 1, MemberState::Down, left, now);
            assert_eq!(absences.has_recent(LONG, now), ran && !left);
            assert!(!absences.has_recent(LONG, now + LONG));
        }
    }

    #[test]
    fn a_restart_is_no_return() {
        let start = clock::now();
        for (generation, away, any, long) in
            [(2, LONG, false, false), (1, LONG / 2, true, false), (1, LONG, true, true)]
        {
            let (absences, back) = (Absences::default(), start + away);
            note(&absences, 1, MemberState::Alive, false, start);
            note(&absences, 1, MemberState::Down, false, start);
            note(&absences, generation, MemberState::Alive, false, back);
            assert_eq!(absences.returns(), Returns { any: any.then_some(back), long: long.then_some(back) });
            assert_eq!(absences.down_since(NodeId(1)), None);
        }
    }
}
