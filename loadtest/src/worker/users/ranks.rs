//! Numbers the sequences of probes that a user can receive, and encodes those numbers in markers.
//!
//! A lane has a sequence for each seat of a group, or for each user if its probes go to all. The *rank* of a sequence
//! is its index in a tracker. A marker's run id depends on the group and on the high bits of the rank, so the probes of
//! other groups are foreign, and the marker's width does not limit the number of users.

use std::ops::Range;

use crate::scenario::journey::Journey;
use crate::worker::marker::Marker;

/// Odd constants that spread the measurements and the groups over all run ids.
const SPREAD: (u32, u32) = (0x85eb_ca6b, 0x9e37_79b1);

/// The ranks of one measurement.
#[derive(Debug, Default)]
pub(super) struct Ranks {
    run: u32,
    group: u32,
    lanes: Vec<LaneRanks>,
}

#[derive(Debug)]
struct LaneRanks {
    ranks: Range<usize>,
    is_for_all: bool,
}

impl Ranks {
    /// The ranks for this many `users` across all workers, in groups of `group`.
    pub(super) fn new(journey: &Journey, run: u32, group: u32, users: u32) -> Ranks {
        let mut ranks = Ranks { run, group, lanes: Vec::new() };
        for lane in &journey.lanes {
            let (first, is_for_all) = (ranks.count(), lane.audience.spans_groups());
            let senders = if is_for_all { users } else { group };
            ranks.lanes.push(LaneRanks { ranks: first..first + senders as usize, is_for_all });
        }
        ranks
    }

    pub(super) fn count(&self) -> usize {
        self.lanes.last().map_or(0, |lane| lane.ranks.end)
    }

    pub(super) fn of_lane(&self, lane: usize) -> Range<usize> {
        self.lanes[lane].ranks.clone()
    }

    /// The rank of the probes that the user with the number `sender` sends in a lane.
    pub(super) fn rank(&self, lane: usize, sender: u32) -> usize {
        self.lanes[lane].ranks.start + (sender - self.first_sender(lane, sender)) as usize
    }

    pub(super) fn marker(&self, lane: usize, sender: u32, seq: u32, intended_ns: u64) -> Marker {
        let rank = self.rank(lane, sender);
        let run = self.run_id(lane, sender) ^ u32::try_from(rank >> 16).unwrap_or(0);
        Marker { run, publisher: u16::try_from(rank & 0xffff).unwrap_or(0), seq, intended_ns }
    }

    /// The lane and the sender of a probe; `None` if it belongs to another group than that of `receiver`.
    pub(super) fn origin(&self, marker: &Marker, receiver: u32) -> Option<(usize, u32)> {
        self.lanes.iter().enumerate().find_map(|(lane, LaneRanks { ranks, .. })| {
            let rank = ((marker.run ^ self.run_id(lane, receiver)) as usize) << 16 | usize::from(marker.publisher);
            let position = ranks.contains(&rank).then(|| rank - ranks.start)?;
            Some((lane, self.first_sender(lane, receiver) + u32::try_from(position).ok()?))
        })
    }

    /// The first of the users that share a lane with this one.
    fn first_sender(&self, lane: usize, user: u32) -> u32 {
        if self.lanes[lane].is_for_all { 0 } else { user - user % self.group }
    }

    fn run_id(&self, lane: usize, user: u32) -> u32 {
        self.run.wrapping_mul(SPREAD.0) ^ self.first_sender(lane, user).wrapping_mul(SPREAD.1)
    }
}
