//! Sends a room's newcomers what was published between their joins and this shard's subscription.
//!
//! A join thus need not wait for the room's owner, which may be slow or dead. The subscription reads the room's last
//! message, and reads further back only if that is newer than the join.
//!
//! An awaited join does wait if the room's history is too short for this, or if the node is alone, where waiting is
//! cheaper than reading.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{
    room::RoomKey,
    slot::{History, Retention as _, Want},
    wire::message::Frame,
};

use super::{continuity, replayer::Replayer, tracker::Tracker};
use crate::{
    runtime::clock,
    shard::{
        recovery::Fence,
        socket_ref::SocketRef,
        workers::{
            delivery::{Message, unordered_source},
            host::Host,
            ordering::{
                newcomers::{Group, Newcomer},
                subscription::{ALL_RETAINED, LOOK_BACK, Purpose, Subscription},
            },
        },
    },
};

/// If a subscription is this quick, and the history still does not reach back to the join, the join counts from the
/// oldest message. Closing the connection would keep clients out of a busy room with a short history.
const PROMPT: Duration = Duration::from_millis(50);
/// After this time, a subscription that fails is repeated without reading.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A view for the newcomers of one room.
pub(crate) struct CatchUp<'a, G> {
    gateway: &'a mut G,
    room: &'a RoomKey,
    now: Instant,
}

impl<'a, G: Host> CatchUp<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, room: &'a RoomKey, now: Instant) -> CatchUp<'a, G> {
        CatchUp { gateway, room, now }
    }

    /// Adds a socket that has just become a member.
    pub(crate) fn add(&mut self, socket: &SocketRef) {
        let holds_replies = self.is_alone() || self.gateway.env().settings.policy.show(self.room).size < LOOK_BACK;
        let newcomer = Newcomer { socket: socket.clone(), joined_us: clock::wall_us(), holds_replies };
        if self.gateway.workers_mut().newcomers.insert(self.room, newcomer, self.now) {
            self.subscribe();
        }
    }

    /// Repeats a subscription that has failed. Returns false if no newcomer waits for it any longer.
    pub(crate) fn retry(&mut self) -> bool {
        let Some(group) = self.gateway.workers().newcomers.of(self.room) else { return false };
        let may_wait = self.now < group.began + TIMEOUT && !self.is_alone();
        if may_wait {
            self.subscribe();
        } else if let Some(group) = self.take_group().filter(|_| !self.is_alone()) {
            self.report_gap(&group);
        }
        may_wait
    }

    /// Must follow every reply to a subscription, which gives the room's position to the members' sessions. A newcomer
    /// has not reached that, so its recovery has to start from the time of its join.
    pub(super) fn clear_fences(&mut self) {
        let Some(group) = self.gateway.workers().newcomers.of(self.room) else { return };
        for socket in Vec::from_iter(group.members.iter().map(|member| member.socket.clone())) {
            Tracker::new(self.gateway, self.now).set_fence(&socket, self.room, None);
        }
    }

    /// Handles the reply to a read of `want`. Its frames from the index `past` on will be delivered live.
    pub(crate) fn complete(&mut self, want: Want, history: &History, past: usize) {
        let Some(group) = self.gateway.workers().newcomers.of(self.room) else { return };
        let (ahead_us, is_alone) = (self.owner_ahead_us(), self.is_alone());
        let joined_ms = |member: &Newcomer| member.joined_us.saturating_add_signed(ahead_us) / 1_000;
        let has_all = is_alone || group.members.first().is_none_or(|it| self.reaches(joined_ms(it), want, history));
        if !has_all && let Want::Last(count) = want {
            return self.read(if count < LOOK_BACK { Want::Last(LOOK_BACK) } else { ALL_RETAINED });
        }
        let Some(group) = self.take_group() else { return };
        if group.has_overflowed() || (!has_all && self.now > group.began + PROMPT) {
            return self.report_gap(&group);
        }
        let frames = self.undelivered(&group, if is_alone { &[] } else { &history.frames[..past] }, history.lineage);
        let first_live = self.gateway.workers().order.sequencer().oldest_offset(self.room);
        let head = first_live.map_or(history.head, |n| history.head.min(n.saturating_sub(1)));
        for member in &group.members {
            let missed = &frames[frames.iter().take_while(|frame| frame.time_ms < joined_ms(member)).count()..];
            let fence = Fence { lineage: history.lineage, n: missed.first().map_or(head, |it| it.n.saturating_sub(1)) };
            Tracker::new(self.gateway, self.now).set_fence(&member.socket, self.room, Some(fence));
            missed.iter().for_each(|frame| self.send(&member.socket, frame));
        }
    }

    fn subscribe(&mut self) {
        let (settings, name) = (&self.gateway.env().settings, self.room.room());
        if settings.config.workers.has_history(name) || settings.policy.has_replay(name) {
            self.read(Want::Last(LOOK_BACK));
        } else {
            self.read(if self.is_alone() { Want::Nothing } else { Want::Last(1) });
        }
    }

    fn read(&mut self, want: Want) {
        let subscription = Subscription { room: self.room.clone(), purpose: Purpose::Newcomers(want) };
        self.gateway.subscribe(subscription, want, self.now);
    }

    /// Whether a reply has every message from the time `since_ms` on.
    fn reaches(&self, since_ms: u64, want: Want, history: &History) -> bool {
        let Some(oldest) = history.frames.first() else { return true };
        let policy = &self.gateway.env().settings.policy;
        let most = if let Want::Last(count) = want {
            count.min(policy.show(self.room).size)
        } else {
            policy.keep(self.room).size
        };
        oldest.time_ms < since_ms || oldest.prev == 0 || (history.complete && history.frames.len() < most as usize)
    }

    /// The read and the withheld messages that no marker delivers, in order.
    fn undelivered(&self, group: &Group, read: &[Arc<Frame>], lineage: u64) -> Vec<Arc<Frame>> {
        let workers = self.gateway.workers();
        let left_at = workers.newcomers.left_at(self.room, lineage);
        let read = read.iter().filter(|frame| !workers.order.sequencer().has_marker(frame));
        let mut frames = Vec::from_iter(read.chain(&group.withheld).filter(|frame| frame.n > left_at).cloned());
        frames.sort_by_key(|frame| frame.n);
        frames.dedup_by_key(|frame| frame.n);
        frames
    }

    fn send(&mut self, socket: &SocketRef, frame: &Frame) {
        if !frame.is_removed() && !self.gateway.members().is_excluded(socket, &frame.except) {
            let message = Message { source: unordered_source(frame), ..Message::of_frame(frame) };
            let mut replayer = Replayer::new(self.gateway, self.room, self.now);
            if replayer.withhold(frame.id.clone(), message, |_, waiting| waiting.key == socket.key).is_empty() {
                self.gateway.delivery().multicast(std::iter::once(socket.key), &socket.namespace, message);
            }
        }
    }

    fn take_group(&mut self) -> Option<Group> {
        let mut group = self.gateway.workers_mut().newcomers.take(self.room)?;
        group.members.retain(|member| self.gateway.members().is_in(&member.socket, self.room.room()));
        Some(group)
    }

    fn report_gap(&mut self, group: &Group) {
        for member in &group.members {
            Tracker::new(self.gateway, self.now).void(&member.socket);
        }
        let keys = group.members.iter().map(|member| member.socket.key).collect();
        continuity::close_if_external(self.gateway, self.room.slot(), keys, self.now);
    }

    fn is_alone(&self) -> bool {
        self.gateway.env().context.mesh.is_none()
    }

    fn owner_ahead_us(&self) -> i64 {
        let context = &self.gateway.env().context;
        let owner = context.mesh.as_ref().and_then(|mesh| mesh.view().table.owner(self.room.slot()));
        owner.map_or(0, |owner| context.workers.clocks().ahead_us(owner))
    }
}
