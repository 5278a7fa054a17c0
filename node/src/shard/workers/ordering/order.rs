//! The workers' operations that wait on one shard, and the frames of history rooms that wait for them.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use mesh::{room::RoomKey, wire::message::Frame};

use super::{
    operation::{Operation, Recipients, Snapshot, Step},
    scheduler::Scheduler,
    sequencer::Sequencer,
};
use crate::{
    formats::{conn_key::ConnKey, maps::HashSet, positions::Positions},
    shard::workers::delivery::selection,
    worker::{
        batch::{Share, Shared},
        command::{Action, Change, Start},
        link::{Link, LinkId},
    },
};

struct Queue {
    link: Arc<Link>,
    /// The link that this one continues, whose operations run first.
    earlier: Option<LinkId>,
    scheduler: Scheduler<Operation>,
    /// The number of bulk operations in `scheduler`.
    bulks: usize,
}

/// Which of a link's operations may be taken.
#[derive(Clone, Copy)]
pub(crate) enum Pick {
    /// The next unexamined one that conflicts with none that waits.
    Next,
    /// Only the oldest one, in constant time. [`Order::retry`] must follow before the next [`Pick::Next`].
    Oldest,
}

/// The order of all links on one shard.
#[derive(Default)]
pub(crate) struct Order {
    queues: BTreeMap<LinkId, Queue>,
    sequencer: Sequencer,
    /// Rooms whose oldest frame may no longer have to wait.
    unsettled: HashSet<RoomKey>,
    /// Waiting operations may have become ready.
    is_stale: bool,
    /// The shares of the links' budgets that are returned when this turn ends.
    turn_shares: Vec<Share>,
}

/// Links and their operations.
impl Order {
    pub(crate) fn link(&mut self, link: Arc<Link>) {
        let (hello, mut earlier, mut before) = (link.hello(), None, None);
        if let Start::Continued { .. } = hello.start {
            earlier = self.waiting().filter(|queue| queue.link.hello().id == hello.id).map(|it| it.link.id()).max();
            before = self.sequencer.resume_after(&hello.id);
        }
        self.sequencer.link(link.id(), hello.id.clone(), before.unwrap_or(hello.number));
        self.sequencer.note_lost(link.id(), hello.backlog.map_or(0, |backlog| backlog.lost));
        self.queues.insert(link.id(), Queue { link, earlier, scheduler: Scheduler::default(), bulks: 0 });
    }

    pub(crate) fn unlink(&mut self, link: LinkId) {
        let may_resend = self.queues.get(&link).is_some_and(|queue| queue.link.hello().backlog.is_some());
        self.sequencer.unlink(link, may_resend);
    }

    pub(crate) fn forget(&mut self, link: LinkId) {
        self.queues.remove(&link);
        self.sequencer.forget(link);
    }

    pub(crate) fn push(&mut self, link: LinkId, operation: Operation) {
        let Some(queue) = self.queues.get_mut(&link) else { return };
        if operation.is_bulk() {
            queue.bulks += 1;
            self.is_stale |= !queue.scheduler.is_empty();
        }
        queue.scheduler.push(operation);
    }

    /// Takes an operation that can run. The caller must run it before the next call.
    pub(crate) fn pop(
        &mut self,
        link: LinkId,
        pick: Pick,
        recipients: Recipients<'_>,
        now: Instant,
    ) -> Option<Operation> {
        if self.queues.get(&link)?.earlier.is_some_and(|earlier| self.has_waiting(earlier)) {
            return None;
        }
        let Queue { scheduler, bulks, .. } = self.queues.get_mut(&link)?;
        let shard = Snapshot { recipients, sequencer: &self.sequencer, link, has_bulk: *bulks > 0, now };
        let operation = match pick {
            Pick::Next => scheduler.pop(&shard),
            Pick::Oldest => scheduler.pop_oldest(&shard),
        }?;
        *bulks -= usize::from(operation.is_bulk());
        Some(operation)
    }

    /// Has a link's waiting operations examined again.
    pub(crate) fn retry(&mut self, link: LinkId) {
        self.queues.entry(link).and_modify(|queue| queue.scheduler.retry());
    }

    pub(crate) fn has_waiting(&self, link: LinkId) -> bool {
        self.queues.get(&link).is_some_and(|queue| !queue.scheduler.is_empty())
    }

    pub(crate) fn waiting_links(&self) -> Vec<Arc<Link>> {
        self.waiting().map(|queue| queue.link.clone()).collect()
    }

    fn waiting(&self) -> impl Iterator<Item = &Queue> {
        self.queues.values().filter(|queue| !queue.scheduler.is_empty())
    }

    /// The joins that are still queued on all worker links except `own`, each with its connection and its rooms.
    pub(crate) fn waiting_joins(&self, own: LinkId) -> impl Iterator<Item = (ConnKey, &[RoomKey])> {
        let others = self.queues.values().filter(move |queue| queue.link.id() != own);
        others.flat_map(|queue| queue.scheduler.waiting_changes()).filter_map(|(operation, footprint)| {
            let Step::Connection(key, action, _) = &operation.step else { return None };
            let joins = matches!(
                action,
                Action::Admit(_) | Action::JoinHistory { .. } | Action::Membership { change: Change::Join(_), .. }
            );
            joins.then_some((*key, &*footprint.changes))
        })
    }

    pub(crate) fn note_member(&mut self, room: &RoomKey, member: ConnKey) {
        self.queues.values_mut().for_each(|queue| queue.scheduler.note_member(room, member));
    }

    /// For each worker, the position up to which this shard has applied all operations on the rooms that `concerns`
    /// selects, given the positions up to which it has `received` them.
    pub(crate) fn applied(&self, received: &Positions, concerns: impl Fn(&RoomKey) -> bool) -> Positions {
        let applied_of = |(source, received)| {
            let queues = self.waiting().filter(|queue| queue.link.hello().source() == source);
            let waiting = queues.flat_map(|queue| queue.scheduler.iter()).find_map(|operation| {
                let Step::Shared(shared) = &operation.step else { return None };
                shared.numbered().filter(|(_, target)| selection::audience(target).iter().any(&concerns))
            });
            (source, waiting.map_or(received, |(position, _)| position - 1))
        };
        received.iter().map(applied_of).collect()
    }

    pub(crate) fn hold_for_turn(&mut self, share: Share) {
        self.turn_shares.push(share);
    }

    pub(crate) fn end_turn(&mut self) {
        self.turn_shares.clear();
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sequencer.is_idle() && self.waiting().next().is_none()
    }
}

/// History rooms, and the ends of waits.
impl Order {
    pub(crate) fn sequencer(&self) -> &Sequencer {
        &self.sequencer
    }

    pub(crate) fn sequencer_mut(&mut self) -> &mut Sequencer {
        &mut self.sequencer
    }

    /// Queues a committed frame if it has to be ordered with the workers' operations or with a catch-up. Returns
    /// whether it did.
    pub(crate) fn take_frame(
        &mut self,
        frame: &Arc<Frame>,
        may_be_withheld: bool,
        now: impl FnOnce() -> Instant,
    ) -> bool {
        let is_taken = self.sequencer.concerns(frame) || (may_be_withheld && frame.n > 0);
        if is_taken {
            self.sequencer.push(frame.clone(), now());
            self.unsettle(&frame.room);
        }
        is_taken
    }

    /// Notes that a room's oldest frame, or any operation, may no longer have to wait.
    pub(crate) fn unsettle(&mut self, room: &RoomKey) {
        self.unsettled.insert(room.clone());
        self.is_stale = true;
    }

    /// Notes that any operation may no longer have to wait.
    pub(crate) fn note_wait_ended(&mut self) {
        self.is_stale = true;
    }

    pub(crate) fn take_unsettled(&mut self) -> HashSet<RoomKey> {
        std::mem::take(&mut self.unsettled)
    }

    /// Notes that a room's marker was delivered. Its next frame may be the one that another worker's marker waits for.
    pub(crate) fn note_marker_delivered(&mut self, room: &RoomKey) {
        self.is_stale |= self.sequencer.has_frames(room);
    }

    /// Whether waiting operations may have become ready since [`Order::begin_review`].
    pub(crate) fn needs_review(&self) -> bool {
        self.is_stale
    }

    pub(crate) fn begin_review(&mut self) {
        self.is_stale = false;
    }

    /// Ends the waits that have timed out.
    pub(crate) fn handle_tick(&mut self, now: Instant) {
        self.unsettled.extend(self.sequencer.sweep(now));
        self.is_stale = true;
    }

    /// Breaks a deadlock in which workers' broadcasts to rooms with history wait for each other, by letting one
    /// proceed. Returns whether it did. `is_probed` selects the rooms to ignore, because their broadcasts only wait for
    /// a history read.
    pub(crate) fn break_cycle(&mut self, is_probed: impl Fn(&RoomKey) -> bool, now: Instant) -> bool {
        let oldest_marker = |(link, queue): (&LinkId, &Queue)| {
            let Step::Shared(Shared::Marker(publish)) = &queue.scheduler.oldest()?.step else { return None };
            (!is_probed(&publish.room_key())).then_some((*link, publish.number))
        };
        let is_broken = self.sequencer.break_cycle(&self.queues.iter().filter_map(oldest_marker).collect(), now);
        self.is_stale |= is_broken;
        is_broken
    }
}
