//! Removes dead members, for clusters whose nodes return under other ordinals.
//!
//! Invariants:
//! - A member stays down for [`DOWN_MIN`] before it is removed, so that a published view has shown its end.
//! - A roster does not bring a removed member back, but a link to that member does.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use foca::{Member, State, Timer};

use super::{Identity, Membership, log_error};
use crate::NodeId;

const DOWN_MIN: Duration = Duration::from_secs(4);
/// How long a peer that was paused or cut off may still list a removed member as alive.
const STALE_ROSTER_MAX: Duration = Duration::from_secs(600);

/// The members that are about to be removed, and those that were removed recently.
#[derive(Debug, Default)]
pub(super) struct Forgetting {
    gone_since: Vec<(Identity, Instant)>,
    removed_at: Vec<(Identity, Instant)>,
}

impl Membership {
    /// Removes and returns the members that are down and unlinked, and have left or are no longer listed. An address
    /// that another member uses now does not count as listed.
    pub(crate) fn forget(
        &mut self,
        is_listed: impl Fn(SocketAddr) -> bool,
        is_linked: impl Fn(NodeId) -> bool,
        now: Instant,
    ) -> Vec<NodeId> {
        let Forgetting { gone_since, mut removed_at } = self.forgetting.take().unwrap_or_default();
        let running = || self.foca.iter_members().map(Member::id).chain([self.identity()]);
        let is_gone = |id: &Identity| id.draining || !is_listed(id.addr) || running().any(|it| it.addr == id.addr);
        let since = |id: &Identity| gone_since.iter().find(|(known, _)| known == id).map_or(now, |(_, at)| *at);
        let gone = self.peers().filter(|member| member.state() == State::Down && is_gone(member.id()));
        let (due, gone_since): (Vec<_>, Vec<_>) = gone
            .map(|member| (member.id().clone(), since(member.id())))
            .partition(|(id, since)| now >= *since + DOWN_MIN && !is_linked(id.node));
        removed_at.retain(|(_, at)| now < *at + STALE_ROSTER_MAX);
        for (id, _) in &due {
            log_error(self.foca.handle_timer(Timer::RemoveDown(id.clone()), &mut self.effects));
            removed_at.push((id.clone(), now));
            self.roster.touch(now);
        }
        let known: Vec<NodeId> = self.peers().map(|member| member.id().node).chain([self.identity().node]).collect();
        self.roster.retain_zones(&known);
        self.forgetting = Some(Forgetting { gone_since, removed_at });
        due.into_iter().map(|(id, _)| id.node).collect()
    }

    /// Whether an entry of a peer's roster would add a dead member, so that the nodes would pass it around for ever.
    pub(super) fn is_forgotten(&self, entry: &Member<Identity>) -> bool {
        let (Some(forgetting), id) = (&self.forgetting, entry.id()) else { return false };
        let covers = |removed: &Identity| {
            (removed.node, removed.generation) == (id.node, id.generation) && removed.edition >= id.edition
        };
        let is_dead = entry.state() == State::Down || forgetting.removed_at.iter().any(|(removed, _)| covers(removed));
        is_dead && id.node != self.identity().node && self.peers().all(|known| known.id().node != id.node)
    }
}
