//! Accounts for the probes of a journey, with the markers and trackers that publishers and members use.
//!
//! Each seat is one publisher for each lane. A marker's run id also depends on the group, so the probes of other groups
//! are foreign, and the marker's width does not limit the number of users.

use super::Users;
use crate::client::ServerEvent;
use crate::scenario::journey::Audience;
use crate::util::stats::Latency;
use crate::worker::marker::Marker;
use crate::worker::messages::Spec;
use crate::worker::receiving::Receiving;
use crate::worker::tracker::{Receipt, Tracker};

/// An odd constant that spreads the groups over all run ids.
const SPREAD: u32 = 0x9e37_79b1;
/// For this long, a probe may still be on its way to the server.
const IN_FLIGHT_NS: u64 = 1_000_000_000;

/// The probes of one user in one lane.
#[derive(Clone, Debug, Default)]
pub(super) struct Sent {
    count: u32,
    /// The numbers of the probes that are not owed, ascending.
    excused: Vec<u32>,
}

impl Users {
    /// Resets the counts for the measurement `run`. Returns the number of publishers that each tracker needs.
    pub(crate) fn begin(&mut self, run: u32) -> usize {
        let lanes = self.journey.lanes.len();
        (self.run, self.sent, self.slip) = (run, 0, Latency::default());
        for user in &mut self.users {
            (user.sent, user.latest_probe) = (vec![Sent::default(); lanes], None);
        }
        lanes * self.size()
    }

    /// The number of probes in this measurement.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    /// Makes the lane's next probe the value of `{probe}`.
    pub(super) fn prepare_probe(&mut self, index: usize, lane: usize, intended_ns: u64) {
        let publisher = u16::try_from(lane * self.size() + self.seat(index)).unwrap_or(u16::MAX);
        let seq = self.users[index].sent[lane].count;
        self.users[index].latest_probe = Some(Marker { run: self.run_of(index), publisher, seq, intended_ns });
    }

    /// Records that the prepared probe was sent.
    pub(super) fn count_probe(&mut self, index: usize, lane: usize) {
        self.users[index].sent[lane].count += 1;
        self.sent += 1;
    }

    /// Handles a connection that the generator itself drops. The server does not owe a probe that was just sent on it.
    pub(crate) fn handle_dropped(&mut self, index: usize, now_ns: u64) {
        let (size, user) = (self.size(), &mut self.users[index]);
        if let Some(probe) = user.latest_probe.take().filter(|probe| now_ns < probe.intended_ns + IN_FLIGHT_NS) {
            user.sent[usize::from(probe.publisher) / size].excused.push(probe.seq);
        }
        self.handle_lost(index, now_ns);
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
        for marker in Marker::all(packet).filter(|marker| marker.intended_ns >= user.session_ns) {
            let (rank, group) = (usize::from(marker.publisher), self.source.group);
            let (lane_number, seat) = (u32::from(marker.publisher) / group, u32::from(marker.publisher) % group);
            let sender = user.number - user.number % group + seat;
            let lane = lanes.get(lane_number as usize).filter(|lane| lane.audience.includes(sender == user.number));
            let Some(lane) = lane.filter(|_| marker.run == self.run_of(index)) else {
                receiving.count_foreign();
                continue;
            };
            if lane.event.is_some() && lane.event != ServerEvent::parse(packet).map(|event| event.name) {
                continue;
            }
            // Users can agree only on the order of the probes that all of them receive.
            let receipt = match lane.audience {
                Audience::Group => tracker.observe(rank, marker.publisher, marker.seq),
                Audience::Others | Audience::Sender => tracker.observe_unordered(rank, marker.seq),
            };
            has_old |= receipt == Some(Receipt::Duplicate);
            if let Some(receipt) = receipt.filter(|receipt| *receipt != Receipt::Duplicate) {
                has_new = true;
                let (id, is_local) =
                    (u64::from(lane_number) << 32 | u64::from(sender), spec.target(sender) == spec.target(user.number));
                receiving.count_delivery(id, &marker, receipt, is_local, now_ns);
            }
        }
        if has_old && !has_new {
            receiving.count_duplicate(now_ns);
        }
    }

    /// The number of probes that are owed to a user and have not arrived.
    pub(crate) fn missing(&self, index: usize, tracker: &Tracker) -> u64 {
        let from = |sender: usize| {
            let lanes = self.journey.lanes.iter().zip(&self.users[sender].sent).enumerate();
            let owed = lanes.filter(|(_, (lane, _))| lane.audience.includes(sender == index));
            let rank = |lane: usize| lane * self.size() + self.seat(sender);
            owed.map(|(lane, (_, sent))| tracker.lost(rank(lane), sent.count, &sent.excused)).sum::<u64>()
        };
        self.members(index).map(from).sum()
    }

    fn run_of(&self, index: usize) -> u32 {
        self.run ^ (self.users[index].number / self.source.group).wrapping_mul(SPREAD)
    }
}
