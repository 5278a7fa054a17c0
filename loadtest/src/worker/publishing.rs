//! The sans-I/O publish schedule and ack accounting of one worker for one phase.
//!
//! - Open loop: message `j` of the whole test is due at `start + j / rate`, regardless of the server. A late generator
//!   catches up, and its delay is recorded as slip.
//! - Closed loop: a message is *released*, and the next one sent, once it is acked (if the dialect has acks) **and**
//!   all of this worker's members in the room have received it. The window therefore bounds the backlog of the slowest
//!   member. A message not released within [`STALL_NS`] is abandoned and counted as a stall.
//! - Memory is bounded: each publisher tracks at most [`IN_FLIGHT_MAX`] messages.

use std::collections::VecDeque;

use super::messages::{Phase, PublishResult, PublisherTotals, Spec};
use crate::client::Ack;
use crate::scenario::plan::Pace;
use crate::util::clock::seconds_to_ns;

/// How long a closed loop waits for a message before abandoning it.
const STALL_NS: u64 = 2_000_000_000;
/// How long to wait for acks after a halt, or if some can no longer arrive.
const ACK_TIMEOUT_NS: u64 = 5_000_000_000;
/// Maximum number of in-flight messages tracked per publisher; older ones count as unanswered.
const IN_FLIGHT_MAX: usize = 65_536;

/// A message to send now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Publication {
    /// The publisher's index within this worker.
    pub(super) index: usize,
    /// The publisher's index across all workers.
    pub(super) publisher: u16,
    /// The message's sequence number.
    pub(super) seq: u32,
    /// The scheduled send time.
    pub(super) intended_ns: u64,
}

/// The publish schedule and ack accounting of one worker for one measurement.
#[derive(Debug)]
pub(super) struct Publishing {
    phase: Phase,
    start_ns: u64,
    end_ns: u64,
    /// How long to wait for acks after `end_ns`.
    wait_ns: u64,
    workers: u32,
    worker: u32,
    publishers: u16,
    acked: bool,
    own_publishers: Vec<Publisher>,
    /// Closed loop: publishers that may send, with one entry per free window slot.
    free: VecDeque<usize>,
    published: u64,
    result: PublishResult,
}

#[derive(Debug, Default)]
struct Publisher {
    totals: PublisherTotals,
    /// The number of this worker's members in the publisher's room.
    audience: u32,
    /// Messages with consecutive sequence numbers, starting at the oldest that still awaits an ack or a delivery.
    in_flight: VecDeque<InFlight>,
    position: Option<(String, u64)>,
}

#[derive(Debug)]
struct InFlight {
    seq: u32,
    intended_ns: u64,
    awaits_ack: bool,
    /// Members that have not received the message yet; 0 in an open loop, which does not wait for them.
    awaited: u32,
    released: bool,
}

impl Publishing {
    /// Creates the state for this worker's publishers. `audience` gives the worker's member count in a room, and
    /// `acked` is whether publishes are acked. Nothing is due before [`Publishing::start`].
    pub(super) fn new(spec: &Spec, phase: Phase, acked: bool, audience: impl Fn(u32) -> u32) -> Publishing {
        let own = (0..spec.publishers).filter(|id| u32::from(*id) % spec.workers == spec.worker);
        let index = |publisher| Publisher {
            totals: PublisherTotals { publisher, ..PublisherTotals::default() },
            audience: audience(spec.room_of_publisher(publisher)),
            ..Publisher::default()
        };
        Publishing {
            phase,
            start_ns: u64::MAX,
            end_ns: u64::MAX,
            wait_ns: spec.settle_ns,
            workers: spec.workers,
            worker: spec.worker,
            publishers: spec.publishers,
            acked,
            own_publishers: own.map(index).collect(),
            free: VecDeque::new(),
            published: 0,
            result: PublishResult::default(),
        }
    }

    /// Starts the schedule, with the first message due at `start_ns`.
    pub(super) fn start(&mut self, start_ns: u64) {
        self.start_ns = start_ns;
        self.end_ns = start_ns.saturating_add(self.phase.duration_ns);
        if let Pace::Closed { outstanding } = self.phase.pace {
            // A publisher with neither acks nor local members has no feedback to pace it, so it does not publish.
            let paced: Vec<usize> = (0..self.own_publishers.len())
                .filter(|index| self.acked || self.own_publishers[*index].audience > 0)
                .collect();
            self.free = (0..outstanding).flat_map(|_| paced.iter().copied()).collect();
        }
    }

    /// Ends the schedule at `now_ns`.
    pub(super) fn halt(&mut self, now_ns: u64) {
        self.start_ns = self.start_ns.min(now_ns);
        self.end_ns = self.end_ns.min(now_ns);
        self.shorten_wait();
    }

    /// Limits the final wait for acks, as when a publisher has lost its connection.
    pub(super) fn shorten_wait(&mut self) {
        self.wait_ns = self.wait_ns.min(ACK_TIMEOUT_NS);
    }

    /// The end of the schedule.
    pub(super) fn end_ns(&self) -> u64 {
        self.end_ns
    }

    /// Messages sent so far.
    pub(super) fn published(&self) -> u64 {
        self.published
    }

    /// Whether no ack has arrived although one is due, or no delivery although this worker has a member that should
    /// have one. `delivered` is the worker's count of deliveries.
    pub(super) fn is_unanswered(&self, delivered: u64) -> bool {
        let has_audience = self.own_publishers.iter().any(|entry| entry.totals.sent > 0 && entry.audience > 0);
        delivered == 0 && (has_audience || (self.acked && self.result.publish.count() == 0))
    }

    /// Whether the server has refused a message.
    pub(super) fn has_refusals(&self) -> bool {
        !self.result.codes.is_empty()
    }

    /// Whether deliveries have to be reported to [`Publishing::handle_delivery`].
    pub(super) fn awaits_deliveries(&self) -> bool {
        matches!(self.phase.pace, Pace::Closed { .. })
    }

    /// When [`Publishing::poll_publish`] next returns a message; `u64::MAX` if none is scheduled.
    pub(super) fn next_due(&self) -> u64 {
        let due = match self.phase.pace {
            Pace::Open { per_second } => self.next_scheduled(per_second).map_or(u64::MAX, |(_, due)| due),
            Pace::Closed { .. } if self.free.is_empty() => u64::MAX,
            Pace::Closed { .. } => self.start_ns,
        };
        if due < self.end_ns { due } else { u64::MAX }
    }

    /// The next message, if one is due at `now_ns`.
    pub(super) fn poll_publish(&mut self, now_ns: u64) -> Option<Publication> {
        if self.next_due() > now_ns {
            return None;
        }
        let (index, intended_ns) = match self.phase.pace {
            Pace::Open { per_second } => self.next_scheduled(per_second)?,
            Pace::Closed { .. } if now_ns >= self.end_ns => return None,
            Pace::Closed { .. } => (self.free.pop_front()?, now_ns),
        };
        self.published += 1;
        self.result.slip.record_ns(now_ns - intended_ns);
        let (acked, awaits) = (self.acked, self.awaits_deliveries());
        let entry = &mut self.own_publishers[index];
        let publication = Publication { index, publisher: entry.totals.publisher, seq: entry.totals.sent, intended_ns };
        entry.totals.record(intended_ns, self.publishers.into());
        if acked || awaits {
            let awaited = if awaits { entry.audience } else { 0 };
            let in_flight = InFlight { seq: publication.seq, intended_ns, awaits_ack: acked, awaited, released: false };
            entry.in_flight.push_back(in_flight);
            self.release(index, publication.seq);
            self.forget_oldest(index);
        }
        Some(publication)
    }

    /// Records a message that could not be sent because its publisher is disconnected. Members are not expected to
    /// receive it, and a closed loop does not reuse its window slot.
    pub(super) fn handle_unsent(&mut self, publication: &Publication) {
        let Some(entry) = self.own_publishers.get_mut(publication.index) else { return };
        if let Some(in_flight) = entry.find(publication.seq) {
            *in_flight = InFlight { awaits_ack: false, awaited: 0, released: true, ..*in_flight };
            entry.forget_released();
        }
        entry.totals.refused.push(publication.seq);
        self.result.unanswered += 1;
    }

    /// Handles the ack of message `seq` from the publisher at `index`.
    pub(super) fn handle_ack(&mut self, index: usize, seq: u64, ack: Ack, now_ns: u64) {
        let Some(entry) = self.own_publishers.get_mut(index) else { return };
        let Some(in_flight) = u32::try_from(seq).ok().and_then(|seq| entry.find(seq)) else { return };
        if !std::mem::take(&mut in_flight.awaits_ack) {
            return;
        }
        let seq = in_flight.seq;
        self.result.publish.record_ns(now_ns.saturating_sub(in_flight.intended_ns));
        match ack.refusal {
            Some(code) => {
                in_flight.awaited = 0;
                entry.totals.refused.push(seq);
                *self.result.codes.entry(code).or_default() += 1;
            }
            None => self.check_position(index, ack.epoch, ack.offset),
        }
        self.release(index, seq);
    }

    /// Records that a member of this worker received message `seq` of `publisher` for the first time.
    pub(super) fn handle_delivery(&mut self, publisher: u16, seq: u32) {
        if u32::from(publisher) % self.workers != self.worker {
            return;
        }
        let index = (u32::from(publisher) / self.workers) as usize;
        let Some(in_flight) = self.own_publishers.get_mut(index).and_then(|entry| entry.find(seq)) else { return };
        in_flight.awaited = in_flight.awaited.saturating_sub(1);
        if in_flight.awaited == 0 {
            self.release(index, seq);
        }
    }

    /// Abandons closed-loop messages that have been in flight for [`STALL_NS`].
    pub(super) fn handle_timeout(&mut self, now_ns: u64) {
        if !self.awaits_deliveries() {
            return;
        }
        for index in 0..self.own_publishers.len() {
            while let Some(oldest) = self.own_publishers[index].in_flight.front_mut() {
                if now_ns.saturating_sub(oldest.intended_ns) < STALL_NS {
                    break;
                }
                self.result.stalls += 1;
                oldest.awaited = 0;
                let seq = oldest.seq;
                self.abandon_ack(index);
                self.release(index, seq);
            }
        }
    }

    /// Whether the schedule has ended and all in-flight messages have completed or timed out.
    pub(super) fn is_finished(&self, now_ns: u64) -> bool {
        let ended = now_ns >= self.end_ns;
        let deadline = self.end_ns.saturating_add(self.wait_ns);
        ended && (now_ns >= deadline || self.own_publishers.iter().all(|index| index.in_flight.is_empty()))
    }

    /// Returns the publishing results. `cpu_ns` and `delivered` are the worker's totals since publishing started.
    pub(super) fn finish(mut self, cpu_ns: u64, delivered: u64, now_ns: u64) -> PublishResult {
        for index in 0..self.own_publishers.len() {
            while !self.own_publishers[index].in_flight.is_empty() {
                self.abandon_ack(index);
                self.own_publishers[index].in_flight.pop_front();
            }
        }
        let account = |Publisher { mut totals, .. }| {
            totals.refused.sort_unstable();
            totals
        };
        PublishResult {
            accounts: self.own_publishers.into_iter().map(account).collect(),
            cpu_ns,
            window_ns: now_ns.saturating_sub(self.start_ns),
            delivered,
            ..self.result
        }
    }

    /// The publisher and due time of the next open-loop message; `None` if the rate is 0.
    fn next_scheduled(&self, per_second: f64) -> Option<(usize, u64)> {
        if per_second <= 0.0 {
            return None;
        }
        let own = self.own_publishers.len() as u64;
        let index = usize::try_from(self.published.checked_rem(own)?).ok()?;
        let message =
            self.published / own * u64::from(self.publishers) + u64::from(self.own_publishers[index].totals.publisher);
        Some((index, self.start_ns.saturating_add(seconds_to_ns(message as f64 / per_second))))
    }

    /// Stops tracking message `seq` if it awaits no ack or delivery. In a closed loop, its publisher may then send the
    /// next message.
    fn release(&mut self, index: usize, seq: u32) {
        let entry = &mut self.own_publishers[index];
        let Some(in_flight) = entry.find(seq).filter(|in_flight| in_flight.is_done() && !in_flight.released) else {
            return;
        };
        in_flight.released = true;
        entry.forget_released();
        if self.awaits_deliveries() {
            self.free.push_back(index);
        }
    }

    fn forget_oldest(&mut self, index: usize) {
        if self.own_publishers[index].in_flight.len() > IN_FLIGHT_MAX {
            self.abandon_ack(index);
            self.own_publishers[index].in_flight.pop_front();
        }
    }

    /// Stops waiting for the ack of a publisher's oldest message. Its fate is unknown, so members need not receive it.
    fn abandon_ack(&mut self, index: usize) {
        let entry = &mut self.own_publishers[index];
        let Some(oldest) = entry.in_flight.front_mut() else { return };
        if std::mem::take(&mut oldest.awaits_ack) {
            let seq = oldest.seq;
            self.result.unanswered += 1;
            entry.totals.refused.push(seq);
        }
    }

    fn check_position(&mut self, index: usize, epoch: Option<String>, offset: Option<u64>) {
        let (Some(epoch), Some(offset)) = (epoch, offset) else { return };
        let position = &mut self.own_publishers[index].position;
        match position {
            Some((last_epoch, last_offset)) if *last_epoch == epoch => {
                self.result.offsets_back += u64::from(offset <= *last_offset);
            }
            Some(_) => self.result.epochs_changed += 1,
            None => {}
        }
        *position = Some((epoch, offset));
    }
}

impl Publisher {
    fn find(&mut self, seq: u32) -> Option<&mut InFlight> {
        let first = self.in_flight.front()?.seq;
        self.in_flight.get_mut(seq.checked_sub(first)? as usize)
    }

    fn forget_released(&mut self) {
        while self.in_flight.front().is_some_and(|in_flight| in_flight.released) {
            self.in_flight.pop_front();
        }
    }
}

impl InFlight {
    fn is_done(&self) -> bool {
        !self.awaits_ack && self.awaited == 0
    }
}

#[cfg(test)]
mod tests;
