//! Accounts for the probes of a journey, with the markers and trackers that publishers and members use.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{Ranks, Users};
use crate::client::{ServerEvent, attachment_count};
use crate::scenario::journey::Audience;
use crate::util::stats::Latency;
use crate::worker::losses::Losses;
use crate::worker::marker::Marker;
use crate::worker::messages::{PublisherTotals, Spec};
use crate::worker::receiving::Receiving;
use crate::worker::sessions::IN_FLIGHT_NS;
use crate::worker::tracker::{Receipt, Tracker};

/// Probes are found in this many bytes of an event and its attachments.
const EVENT_BYTES_MAX: usize = 64 << 20;

impl Users {
    /// Resets the counts for the measurement `run`. Returns the number of publishers that each tracker needs.
    pub(crate) fn begin(&mut self, run: u32, now_ns: u64) -> usize {
        self.ranks = Ranks::new(&self.journey, run, self.source.group, self.planned_in_all);
        (self.begun_ns, self.sent, self.slip) = (now_ns, 0, Latency::default());
        self.expected.clear();
        for user in &mut self.users {
            (user.sent, user.latest_probe) = (vec![PublisherTotals::default(); self.journey.lanes.len()], None);
        }
        self.ranks.count()
    }

    /// A number that is equal for the users that should receive the same probes in the same order.
    pub(crate) fn room(&self, number: u32) -> u32 {
        let has_rooms = self.journey.lanes.iter().any(|lane| lane.audience == Audience::Group);
        if has_rooms { number / self.source.group } else { 0 }
    }

    /// The number of probes in this measurement.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    /// Makes the lane's next probe the value of `{probe}`.
    pub(super) fn prepare_probe(&mut self, index: usize, lane: usize, intended_ns: u64) {
        let user = &mut self.users[index];
        user.latest_probe = Some(self.ranks.marker(lane, user.number, user.sent[lane].sent, intended_ns));
        user.latest_lane = lane;
    }

    /// Records that the prepared probe was sent.
    pub(super) fn count_probe(&mut self, index: usize, lane: usize, intended_ns: u64) {
        self.users[index].sent[lane].record(intended_ns, self.planned_in_all as usize);
        self.sent += 1;
    }

    /// Handles a connection that the generator itself drops. The server does not owe a probe that was just sent on it.
    pub(crate) fn handle_dropped(&mut self, index: usize, now_ns: u64) {
        let user = &mut self.users[index];
        if let Some(probe) = user.latest_probe.take().filter(|probe| now_ns < probe.intended_ns + IN_FLIGHT_NS) {
            user.sent[user.latest_lane].refused.push(probe.seq);
        }
        self.handle_lost(index, now_ns);
    }

    /// Takes a message from the server. Returns an event, followed by its attachments, once all of them have arrived.
    pub(crate) fn assemble<'a>(&mut self, index: usize, message: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let partial = &mut self.users[index].partial_event;
        let (event, missing) = match partial.take() {
            Some((mut event, missing)) => {
                event.extend_from_slice(&message[..message.len().min(EVENT_BYTES_MAX.saturating_sub(event.len()))]);
                (Cow::Owned(event), missing - 1)
            }
            None => (Cow::Borrowed(message), attachment_count(message)?),
        };
        if missing == 0 {
            return Some(event);
        }
        *partial = Some((event.into_owned(), missing));
        None
    }

    /// Counts the probes in a packet. An event may hold a whole list, so it is a duplicate only if none of them is new.
    pub(crate) fn receive_probes(
        &self,
        index: usize,
        packet: &[u8],
        spec: &Spec,
        tracker: &mut Tracker,
        receiving: &mut Receiving,
        now_ns: u64,
    ) {
        let (user, lanes) = (&self.users[index], &self.journey.lanes);
        let (mut has_new, mut has_old) = (false, false);
        for marker in Marker::all(packet).filter(|marker| marker.intended_ns >= self.begun_ns) {
            let is_history = marker.intended_ns < user.session_ns;
            let is_owed = |(lane, sender): &(usize, u32)| lanes[*lane].audience.includes(*sender == user.number);
            let Some((lane_number, sender)) = self.ranks.origin(&marker, user.number).filter(is_owed) else {
                if !is_history {
                    receiving.count_foreign();
                }
                continue;
            };
            let (lane, rank) = (&lanes[lane_number], self.ranks.rank(lane_number, sender));
            if lane.event.is_some() && lane.event != ServerEvent::parse(packet).map(|event| event.name) {
                continue;
            }
            if is_history {
                // The user has not missed this probe, but history has no meaningful delay or order.
                tracker.observe_unordered(rank, &marker);
                continue;
            }
            // Users can agree only on the order of the probes that all of them receive.
            let receipt = match lane.audience {
                Audience::Group | Audience::All => tracker.observe(rank, &marker),
                Audience::Others | Audience::AllOthers | Audience::Sender => tracker.observe_unordered(rank, &marker),
            };
            has_old |= receipt == Some(Receipt::Duplicate);
            if let Some(receipt) = receipt.filter(|receipt| *receipt != Receipt::Duplicate) {
                has_new = true;
                let (id, is_local) =
                    ((lane_number as u64) << 32 | u64::from(sender), spec.target(sender) == spec.target(user.number));
                receiving.count_delivery(id, &marker, receipt, is_local, now_ns);
            }
        }
        if has_old && !has_new {
            receiving.count_duplicate(now_ns);
        }
    }

    /// The probes of this worker's users that are owed to all users, by rank.
    pub(crate) fn probes_for_all(&self) -> BTreeMap<usize, PublisherTotals> {
        let mut probes = BTreeMap::new();
        for (number, _) in self.journey.lanes.iter().enumerate().filter(|(_, lane)| lane.audience.spans_groups()) {
            let senders = self.users[..self.planned].iter();
            probes.extend(senders.map(|user| (self.ranks.rank(number, user.number), user.sent[number].clone())));
        }
        probes
    }

    /// Takes the result of [`Users::probes_for_all`] from all workers.
    pub(crate) fn expect_probes(&mut self, probes: BTreeMap<usize, PublisherTotals>) {
        self.expected = probes;
    }

    /// Adds the probes that a user has not received.
    pub(crate) fn count_losses(&self, index: usize, tracker: &Tracker, losses: &mut Losses) {
        for (number, lane) in self.journey.lanes.iter().enumerate() {
            let own_rank = self.ranks.rank(number, self.users[index].number);
            let mut add = |rank: usize, sent: &PublisherTotals| {
                if lane.audience.includes(rank == own_rank) {
                    losses.add(tracker, rank, sent);
                }
            };
            if lane.audience.spans_groups() {
                self.expected.range(self.ranks.of_lane(number)).for_each(|(rank, sent)| add(*rank, sent));
            } else {
                for sender in self.members(index).map(|member| &self.users[member]) {
                    add(self.ranks.rank(number, sender.number), &sender.sent[number]);
                }
            }
        }
    }
}
