//! Turns foca's member list into published views, debouncing changes.
//!
//! Invariants:
//! - A view is published only if it changed: one settle time after the last change, but at most [`MAX_UNSETTLED`]
//!   settle times after the first.
//! - A node leaves the ring when it is down or draining, never when it is only suspected.
//! - The table is rebuilt only when the set of owners or a zone has changed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use foca::{Member as Record, State};

use super::{Identity, zones::KnownZones};
use crate::{Member, MemberState, NodeId, Table, View};

/// The most that continuous changes can delay a new view, as a multiple of the debounce time `Timings::settle`.
const MAX_UNSETTLED: u32 = 5;

/// The published view and the debounce state of pending changes.
#[derive(Debug)]
pub(super) struct Roster {
    view: Arc<View>,
    settle: Duration,
    zones: KnownZones,
    /// The times of the first and the last unpublished change.
    unsettled: Option<(Instant, Instant)>,
}

impl Roster {
    /// A roster that contains only this node.
    pub(super) fn new(me: &Identity, zone: &str, settle: Duration) -> Roster {
        let (members, outside) = split(me, std::iter::empty());
        let zones = KnownZones::of(me, zone);
        let table = Arc::new(Table::with_zones(&owners(&members), zones.of_members(members.iter())));
        Roster { view: Arc::new(View { version: 1, members, outside, table }), settle, zones, unsettled: None }
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.view.clone()
    }

    pub(super) fn zones(&self) -> &KnownZones {
        &self.zones
    }

    /// Adds the zones that a peer has sent.
    pub(super) fn add_zones(&mut self, zones: KnownZones, now: Instant) {
        if self.zones.merge(zones) {
            self.touch(now);
        }
    }

    /// Drops the zones of all other nodes.
    pub(super) fn retain_zones(&mut self, nodes: &[NodeId]) {
        self.zones.retain(nodes);
    }

    /// Records a membership change at `now`.
    pub(super) fn touch(&mut self, now: Instant) {
        let (first, _) = self.unsettled.unwrap_or((now, now));
        self.unsettled = Some((first, now));
    }

    /// When the debounce period of the unpublished changes ends; `None` if there are no such changes.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.unsettled.map(|(first, last)| (last + self.settle).min(first + self.settle * MAX_UNSETTLED))
    }

    pub(super) fn differs<'a>(&self, me: &Identity, records: impl Iterator<Item = &'a Record<Identity>>) -> bool {
        let (members, outside) = split(me, records);
        let zones = self.zones.of_members(members.iter().chain(&outside));
        members != self.view.members || outside != self.view.outside || zones != *self.view.table.zones()
    }

    /// Ends the debounce period, and returns a new view if the membership differs from the published one.
    pub(super) fn settle<'a>(
        &mut self,
        me: &Identity,
        records: impl Iterator<Item = &'a Record<Identity>>,
    ) -> Option<Arc<View>> {
        self.unsettled = None;
        let (members, outside) = split(me, records);
        let zones = self.zones.of_members(members.iter().chain(&outside));
        let has_same_zones = zones == *self.view.table.zones();
        if members == self.view.members && outside == self.view.outside && has_same_zones {
            return None;
        }
        let nodes = owners(&members);
        let table = if nodes == owners(&self.view.members) && has_same_zones {
            self.view.table.clone()
        } else {
            Arc::new(Table::with_zones(&nodes, zones))
        };
        self.view = Arc::new(View { version: self.view.version + 1, members, outside, table });
        Some(self.view())
    }
}

fn owners(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node).collect()
}

/// Splits all members into those that own slots and the others.
fn split<'a>(me: &Identity, records: impl Iterator<Item = &'a Record<Identity>>) -> (Vec<Member>, Vec<Member>) {
    let others = records.filter(|record| record.id().node != me.node);
    let mut all: Vec<Member> = others.map(|record| record.id().to_member(state(record))).collect();
    all.push(me.to_member(state(&Record::alive(me.clone()))));
    all.sort_unstable_by_key(|member| member.node);
    all.into_iter().partition(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect))
}

fn state(record: &Record<Identity>) -> MemberState {
    match record.state() {
        State::Down => MemberState::Down,
        State::Alive | State::Suspect if record.id().draining => MemberState::Draining,
        State::Alive => MemberState::Alive,
        State::Suspect => MemberState::Suspect,
    }
}
