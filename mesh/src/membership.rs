//! Cluster membership: the SWIM protocol from `foca`, wrapped in a deterministic state machine without a clock or
//! socket.
//!
//! Additions to foca:
//! - Full member lists (rosters) are exchanged on each new link and every few seconds, also with a member that is down.
//!   Gossip alone leaves some nodes out of date for minutes, and never reconnects two nodes that declared each other
//!   down.
//! - A suspect is contacted over its link before it is declared down, because too few refutations arrive at 30 % packet
//!   loss.
//! - A member that has just been reported as down is contacted in the same way. A node that returns from a partition
//!   reports all others as down, and they must refute that before the next view is published.
//! - Failure detection pauses while local timers are late, so a stalled process does not declare its peers dead.
//! - The gossip timer runs only while there are updates to spread.
//! - The view is regularly compared with foca's member list instead of relying only on notifications.
//! - A process stops if it learns of an announcement in its name that it never made: a second process has its identity.
//!
//! Invariants: there is one entry per ordinal, and the highest generation wins. Apart from the gossip timer, every
//! timer that foca sets fires, possibly late. Equal seeds and inputs give equal outputs.

pub(crate) mod codec;
mod forgetting;
mod roster;
#[cfg(test)]
mod tests;
mod timers;
mod zones;

use std::{
    collections::VecDeque,
    net::IpAddr,
    num::{NonZeroU8, NonZeroUsize},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use foca::{Foca, Member, NoCustomBroadcast, Notification, PeriodicParams, State, Timer};

use self::{codec::PacketCodec, forgetting::Forgetting, roster::Roster, timers::Timers, zones::KnownZones};
use crate::{
    NodeId, Timings, View,
    identity::Identity,
    rng::SplitMix,
    wire::control::{CodecError, decode_roster, encode_roster},
};

/// Largest gossip packet: fits a QUIC datagram before path MTU discovery.
pub(crate) const MAX_PACKET: usize = 1150;
/// How often the member list of foca, the SWIM library, is compared with the published view.
const RECONCILE: Duration = Duration::from_secs(2);
/// How long a member is remembered as down.
const FORGET_DOWN: Duration = Duration::from_secs(24 * 3600);
/// Above this many members, rosters are exchanged less often.
const LARGE_CLUSTER: usize = 300;
/// Period of roster exchange in a large cluster.
const LARGE_PUSH_PULL: Duration = Duration::from_secs(30);

/// An action for the driver to perform.
#[derive(Debug)]
pub(crate) enum Output {
    /// Send this packet to a node, best effort.
    Send {
        /// The destination node and its address.
        to: Identity,
        /// At most [`MAX_PACKET`] bytes.
        packet: Bytes,
    },
    /// Exchange rosters with this node over a stream.
    PushPull {
        /// The node to exchange rosters with.
        with: NodeId,
    },
    /// The member list may have changed; read [`Membership::peers`] again.
    Changed,
    /// Publish this view.
    View(Arc<View>),
    /// This node rejoined after the cluster had declared it down.
    Renewed,
    /// This process must stop: the cluster knows an announcement of its ordinal and generation that it never made, so a
    /// second process uses them.
    StartedTwice {
        /// The edition (announcement number) that the other process gossiped.
        edition: u16,
    },
}

/// The membership state machine. The driver feeds it packets, rosters and the time, and performs its outputs.
pub(crate) struct Membership {
    foca: Foca<Identity, PacketCodec, SplitMix, NoCustomBroadcast>,
    timings: Timings,
    effects: Effects,
    timers: Timers,
    /// foca's gossip timer and its due time, parked here while there are no updates to gossip.
    idle_gossip: Option<(Instant, Timer<Identity>)>,
    roster: Roster,
    /// The edition of this node's identity, and a SWIM incarnation number high enough to refute every suspicion of it
    /// seen in a roster. foca does not expose its own incarnation number.
    refuted: (u16, u16),
    outputs: VecDeque<Output>,
    rng: SplitMix,
    next_push_pull: Instant,
    next_reconcile: Instant,
    probes_failed: u64,
    left: bool,
    /// `None` until the first call of [`Membership::forget`].
    forgetting: Option<Forgetting>,
}

impl Membership {
    /// Creates a cluster that contains only this node; its first view is ready to be polled.
    pub(crate) fn new(me: Identity, zone: &str, timings: &Timings, seed: u64, now: Instant) -> Membership {
        let mut rng = SplitMix::new(seed);
        let foca = Foca::new(me, foca_config(timings, 1), SplitMix::new(rng.next()), PacketCodec);
        let mut membership = Membership {
            roster: Roster::new(foca.identity(), zone, timings.settle),
            timers: Timers::new(timings.lag_limit, timings.lag_pause),
            idle_gossip: None,
            timings: timings.clone(),
            foca,
            effects: Effects::default(),
            refuted: (0, 0),
            outputs: VecDeque::new(),
            rng,
            next_push_pull: now + timings.push_pull,
            next_reconcile: now + RECONCILE,
            probes_failed: 0,
            left: false,
            forgetting: None,
        };
        membership.outputs.push_back(Output::View(membership.roster.view()));
        membership
    }

    /// The identity that this node currently announces.
    pub(crate) fn identity(&self) -> &Identity {
        self.foca.identity()
    }

    /// The last published view.
    pub(crate) fn view(&self) -> Arc<View> {
        self.roster.view()
    }

    /// All other members that foca knows, including those that are down.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Member<Identity>> {
        let me = self.foca.identity().node;
        self.foca.iter_membership_state().filter(move |member| member.id().node != me)
    }

    /// Whether this node has left the cluster.
    #[cfg(test)]
    pub(crate) fn has_left(&self) -> bool {
        self.left
    }

    /// The number of times a member failed both the direct and the indirect probe.
    pub(crate) fn probes_failed(&self) -> u64 {
        self.probes_failed
    }

    /// Handles a gossip packet. On `Err` the packet was invalid and nothing changed.
    pub(crate) fn handle_packet(&mut self, packet: &[u8], now: Instant) -> Result<(), foca::Error> {
        if self.left {
            return Ok(());
        }
        let result = self.foca.handle_data(packet, &mut self.effects);
        self.drain_effects(now);
        result
    }

    /// Handles a peer's roster, received as a request or as a reply.
    pub(crate) fn handle_roster(&mut self, mut body: Bytes, now: Instant) -> Result<(), CodecError> {
        let mut members = decode_roster(&mut body)?;
        if let Some(sender) = members.first() {
            self.roster.add_zones(KnownZones::decode(sender.id(), &body)?, now);
        }
        let me = self.foca.identity().node;
        for member in members.iter().filter(|member| member.id().node == me) {
            self.handle_own_entry(member);
        }
        members.retain(|member| !self.is_forgotten(member));
        self.apply(members, now);
        Ok(())
    }

    fn handle_own_entry(&mut self, entry: &Member<Identity>) {
        let (me, other) = (self.foca.identity(), entry.id());
        if other == me && entry.state() == State::Suspect {
            let known = if self.refuted.0 == me.edition { self.refuted.1 } else { 0 };
            self.refuted = (me.edition, known.max(entry.incarnation().saturating_add(1)));
        } else if other.generation == me.generation && other.edition > me.edition {
            self.outputs.push_back(Output::StartedTwice { edition: other.edition });
        }
    }

    /// Marks a newly linked peer as alive. The lower ordinal starts a roster exchange.
    pub(crate) fn handle_link_up(&mut self, peer: Identity, now: Instant) {
        if self.identity().node < peer.node {
            self.outputs.push_back(Output::PushPull { with: peer.node });
        }
        self.apply(vec![Member::alive(peer)], now);
    }

    /// The encoded roster to send to a peer: this node, all known members, and their zones.
    pub(crate) fn roster(&self) -> Bytes {
        let me = self.foca.identity().clone();
        let incarnation = if self.refuted.0 == me.edition { self.refuted.1 } else { 0 };
        let state = if self.left { State::Down } else { State::Alive };
        let me = Member::new(me, incarnation, state);
        self.roster.zones().append_to(encode_roster(std::iter::once(&me).chain(self.peers())))
    }

    /// Announces `ip`, the address that peers observe, as this node's address.
    pub(crate) fn handle_address(&mut self, ip: IpAddr, now: Instant) {
        let mut me = self.foca.identity().next_edition();
        me.addr.set_ip(ip);
        self.reintroduce(me, now);
    }

    /// Announces that this node is draining and must own no slots.
    pub(crate) fn handle_drain(&mut self, now: Instant) {
        if !self.foca.identity().draining && !self.left {
            let me = Identity { draining: true, ..self.foca.identity().next_edition() };
            self.reintroduce(me, now);
        }
    }

    /// Announces that this node has left. Incoming packets and rosters are ignored from then on.
    pub(crate) fn handle_leave(&mut self, now: Instant) {
        if !self.left {
            self.left = true;
            log_error(self.foca.leave_cluster(&mut self.effects));
            self.drain_effects(now);
            // The datagram may be lost and is never repeated, so also notify each peer over a stream.
            let peers = self.foca.iter_members().map(|member| Output::PushPull { with: member.id().node });
            self.outputs.extend(peers);
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        while let Some(timer) = self.timers.pop_due(now) {
            if self.is_refuted(&timer) {
                continue;
            }
            log_error(self.foca.handle_timer(timer, &mut self.effects));
            self.drain_effects(now);
        }
        if now >= self.next_push_pull {
            self.push_pull_with_random_peers(now);
        }
        if now >= self.next_reconcile {
            self.next_reconcile = now + RECONCILE;
            if self.roster.differs(self.foca.identity(), self.foca.iter_membership_state()) {
                self.roster.touch(now);
                self.outputs.push_back(Output::Changed);
            }
        }
        if self.roster.poll_timeout().is_some_and(|due| due <= now) {
            if let Some(view) = self.roster.settle(self.foca.identity(), self.foca.iter_membership_state()) {
                self.outputs.push_back(Output::View(view));
            }
            log_error(self.foca.set_config(foca_config(&self.timings, self.foca.num_members() + 1)));
        }
    }

    /// When [`Membership::handle_timeout`] is due.
    pub(crate) fn poll_timeout(&self) -> Instant {
        let own = self.next_push_pull.min(self.next_reconcile);
        [self.timers.poll_timeout(), self.roster.poll_timeout()].into_iter().flatten().fold(own, Instant::min)
    }

    /// The next action for the driver.
    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn apply(&mut self, members: Vec<Member<Identity>>, now: Instant) {
        // foca would rejoin on learning that this node is down, but after leaving that state is correct.
        if self.left {
            return;
        }
        log_error(self.foca.apply_many(members.into_iter(), true, &mut self.effects));
        self.drain_effects(now);
    }

    fn reintroduce(&mut self, me: Identity, now: Instant) {
        log_error(self.foca.change_identity(me, &mut self.effects));
        // After an identity change foca considers itself disconnected until it gets an update; an empty one reconnects
        // it.
        self.apply(Vec::new(), now);
        self.roster.touch(now);
    }

    /// Whether the suspicion behind this timer has been refuted. foca 2.0 would keep the member alive but still notify
    /// it that it is down.
    fn is_refuted(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let mut suspects = self.foca.iter_membership_state().filter(|member| member.state() == State::Suspect);
        !suspects.any(|member| member.id() == member_id && member.incarnation() == *incarnation)
    }

    fn push_pull_with_random_peers(&mut self, now: Instant) {
        let members = self.foca.num_members();
        let period = if members > LARGE_CLUSTER { LARGE_PUSH_PULL } else { self.timings.push_pull };
        self.next_push_pull = now + self.rng.between(period * 3 / 4, period * 5 / 4);
        let alive = self.random_peer(|state| state != State::Down);
        // Also exchange rosters with a peer that is down. Otherwise two nodes that declared each other down while their
        // link stayed up would never reconcile.
        let down = self.random_peer(|state| state == State::Down);
        self.outputs.extend(alive.into_iter().chain(down).map(|with| Output::PushPull { with }));
    }

    /// A random peer whose state satisfies `wanted`.
    fn random_peer(&mut self, wanted: impl Fn(State) -> bool) -> Option<NodeId> {
        let candidates: Vec<NodeId> =
            self.peers().filter(|peer| wanted(peer.state())).map(|peer| peer.id().node).collect();
        let pick = self.rng.below(u64::try_from(candidates.len()).unwrap_or(0));
        candidates.get(usize::try_from(pick).unwrap_or(0)).copied()
    }

    /// Converts the effects of the last call into foca to outputs, timers and view updates.
    fn drain_effects(&mut self, now: Instant) {
        for (to, packet) in self.effects.packets.drain(..) {
            self.outputs.push_back(Output::Send { to, packet });
        }
        for (timer, after) in self.effects.timers.drain(..) {
            // foca sets this timer only when a probe has failed.
            if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
                self.probes_failed += 1;
                // Contact the suspect over its link: gossip may be lost in both directions, but a roster exchange is
                // reliable.
                self.outputs.push_back(Output::PushPull { with: member_id.node });
            }
            if matches!(timer, Timer::PeriodicGossip(_)) {
                self.idle_gossip = Some((now + after, timer));
            } else {
                self.timers.push(now + after, timer);
            }
        }
        if let Some((due, timer)) = self.idle_gossip.take_if(|_| self.foca.updates_backlog() > 0) {
            self.timers.push(due.max(now), timer);
        }
        self.outputs.extend(self.effects.down.drain(..).map(|with| Output::PushPull { with }));
        if std::mem::take(&mut self.effects.changed) {
            self.roster.touch(now);
            self.outputs.push_back(Output::Changed);
        }
        if std::mem::take(&mut self.effects.renewed) {
            self.roster.touch(now);
            tracing::warn!(
                edition = self.foca.identity().edition,
                "the cluster had declared this node down; it has rejoined"
            );
            self.outputs.push_back(Output::Renewed);
            // After an identity change foca considers itself disconnected until it gets an update; an empty one
            // reconnects it.
            self.apply(Vec::new(), now);
        }
    }
}

/// The effects that one call into foca requested.
#[derive(Debug, Default)]
struct Effects {
    packets: Vec<(Identity, Bytes)>,
    timers: Vec<(Timer<Identity>, Duration)>,
    /// The members that have gone down without a graceful shutdown.
    down: Vec<NodeId>,
    changed: bool,
    renewed: bool,
}

impl foca::Runtime<Identity> for Effects {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::MemberDown(member) => {
                self.down.extend((!member.draining).then_some(member.node));
                self.changed = true;
            }
            Notification::MemberUp(_) | Notification::Rename(..) => self.changed = true,
            Notification::Rejoin(_) => self.renewed = true,
            Notification::Active | Notification::Idle | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.packets.push((to, Bytes::copy_from_slice(data)));
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        self.timers.push((event, after));
    }
}

/// The foca configuration for a cluster of this size.
fn foca_config(timings: &Timings, members: usize) -> foca::Config {
    let digits = f64::from(u32::try_from(members).unwrap_or(u32::MAX)).log10();
    let transmissions = (1..).take_while(|power| 10_usize.saturating_pow(*power) <= members).count() + 1;
    let transmissions = u8::try_from(4 * transmissions).unwrap_or(u8::MAX);
    let periodic =
        |frequency, count| NonZeroUsize::new(count).map(|num_members| PeriodicParams { frequency, num_members });
    foca::Config {
        probe_period: timings.probe_period,
        probe_rtt: timings.probe_rtt,
        num_indirect_probes: NonZeroUsize::MIN.saturating_add(2),
        max_transmissions: NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: timings.suspicion.mul_f64(digits.max(1.0)),
        remove_down_after: Some(FORGET_DOWN),
        max_packet_size: NonZeroUsize::MIN.saturating_add(MAX_PACKET - 1),
        notify_down_members: true,
        periodic_announce: periodic(Duration::from_secs(5), 1),
        periodic_announce_to_down_members: periodic(Duration::from_secs(10), 2),
        periodic_gossip: periodic(timings.gossip, 3),
    }
}

/// Logs a foca error at debug level. Such errors concern single packets or internal state that foca repairs itself.
fn log_error(result: Result<(), foca::Error>) {
    if let Err(error) = result {
        tracing::debug!(%error, "gossip");
    }
}
