//! The recent bulk joins, leaves and disconnects (*removals*) of one worker or emitter feed. They are kept apart from
//! its other operations, so that a peer can still fetch them after a burst of broadcasts.
//!
//! Invariant: a `Record` holds every bulk operation whose sequence number is greater than its `start`.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    formats::base64_bytes,
    worker::{
        command::{Bulk, Command},
        decode::decode,
        resend,
    },
};

/// A record keeps this much of the newest operations, whatever their age and the memory budget.
const BYTES_MIN: usize = 256 << 10;
/// A reply ends with the operation that reaches this size.
const PAGE_BYTES: usize = 256 << 10;
const ENTRY_BYTES: usize = size_of::<(u64, Box<[u8]>)>();

/// The reply to a peer that lacks bulk joins, leaves or disconnects of one worker or emitter feed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Missed {
    /// The sequence number, among the sender's operations, up to which this reply lists every requested bulk operation.
    pub(crate) upto: u64,
    #[serde(with = "base64_bytes")]
    frames: Bytes,
}

impl Missed {
    /// Returns `upto` and the decoded bulk operations, or `None` if the frames are malformed.
    pub(crate) fn decode(mut self) -> Option<(u64, Vec<Arc<Bulk>>)> {
        let mut bulks = Vec::new();
        while let Some(numbering) = decode(&mut self.frames).ok()? {
            let (Command::Resent(position), Command::Bulk(bulk)) = (numbering, decode(&mut self.frames).ok()??) else {
                return None;
            };
            bulks.push(Arc::new(Bulk { position, ..bulk }));
        }
        Some((self.upto, bulks))
    }
}

#[derive(Debug, Default)]
pub(super) struct Record {
    start: u64,
    /// The position and the encoded frames of each bulk join, leave or disconnect, oldest first.
    removals: VecDeque<(u64, Box<[u8]>)>,
    bytes: usize,
    bytes_max: usize,
    /// The position of the newest operation at the last call of `age`.
    aged: u64,
}

impl Record {
    /// Creates an empty record for the bulk operations after the position `start`.
    pub(super) fn after(start: u64) -> Record {
        Record { start, ..Record::default() }
    }

    pub(super) fn push(&mut self, position: u64, command: &Command) {
        let mut frames = Vec::new();
        resend::encode(position, command, &mut frames);
        self.bytes += ENTRY_BYTES + frames.len();
        self.removals.push_back((position, frames.into()));
        self.evict(self.bytes_max, u64::MAX);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn limit_to(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict(bytes_max, u64::MAX);
    }

    /// Evicts the operations from before the previous call, so that a past burst leaves the budget to other senders.
    pub(super) fn age(&mut self) {
        self.evict(0, self.aged);
        self.removals.shrink_to_fit();
        self.aged = self.removals.back().map_or(self.start, |(position, _)| *position);
    }

    /// Evicts the oldest operations up to the position `upto`, while the record exceeds `bytes_max` and `BYTES_MIN`.
    fn evict(&mut self, bytes_max: usize, upto: u64) {
        while self.bytes > bytes_max.max(BYTES_MIN)
            && let Some((position, frames)) = self.removals.pop_front_if(|(position, _)| *position <= upto)
        {
            self.start = position;
            self.bytes -= ENTRY_BYTES + frames.len();
        }
    }

    /// The next page of bulk operations for a peer that has the sender's operations up to number `after`, while this
    /// node has them up to `upto`. If some have been evicted, the reply is empty and ends at `after`.
    pub(super) fn since(&self, after: u64, upto: u64) -> Missed {
        if after < self.start {
            return Missed { upto: after, frames: Bytes::new() };
        }
        let first = self.removals.partition_point(|(position, _)| *position <= after);
        let mut page = Vec::new();
        for (position, frames) in self.removals.range(first..) {
            if page.len() >= PAGE_BYTES {
                return Missed { upto: position - 1, frames: page.into() };
            }
            page.extend_from_slice(frames);
        }
        Missed { upto, frames: page.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::command::{BulkAction, Target};

    /// A record with operations at the positions 1 to `count`, of which three fit into `BYTES_MIN`.
    fn record(bytes_max: usize, count: u64) -> Record {
        let mut record = Record::default();
        record.limit_to(bytes_max);
        for position in 1..=count {
            let rooms = vec!["r".repeat(BYTES_MIN / 4).into()];
            let target = Target { namespace: "/".into(), rooms, ..Target::default() };
            let action = BulkAction::Disconnect { close: false };
            record.push(position, &Command::Bulk(Bulk { target, action, position }));
        }
        record
    }

    fn listed(record: &Record, after: u64) -> (u64, Vec<u64>) {
        let (upto, bulks) = record.since(after, 9).decode().unwrap();
        (upto, Vec::from_iter(bulks.iter().map(|bulk| bulk.position)))
    }

    #[test]
    fn after_an_eviction_only_a_peer_that_has_the_evicted_bulk_operations_gets_the_rest() {
        let record = record(0, 5);
        assert_eq!([1, 2, 4].map(|after| listed(&record, after)), [(1, vec![]), (9, vec![3, 4, 5]), (9, vec![5])]);
    }

    #[test]
    fn a_burst_within_the_budget_is_listed_in_pages_until_it_has_aged_twice() {
        let mut record = record(4 * BYTES_MIN, 7);
        record.age();
        assert_eq!([0, 4].map(|after| listed(&record, after)), [(4, vec![1, 2, 3, 4]), (9, vec![5, 6, 7])]);
        record.age();
        assert_eq!([0, 4].map(|after| listed(&record, after)), [(0, vec![]), (9, vec![5, 6, 7])]);
    }
}
