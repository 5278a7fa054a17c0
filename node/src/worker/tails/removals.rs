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

const BYTES_MAX: usize = 256 << 10;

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
    removals: VecDeque<(u64, Vec<u8>)>,
    bytes: usize,
}

impl Record {
    /// Creates an empty record for the bulk operations after the position `start`.
    pub(super) fn after(start: u64) -> Record {
        Record { start, ..Record::default() }
    }

    pub(super) fn push(&mut self, position: u64, command: &Command) {
        let mut frames = Vec::new();
        resend::encode(position, command, &mut frames);
        self.bytes += frames.len();
        self.removals.push_back((position, frames));
        while self.bytes > BYTES_MAX
            && let Some((position, frames)) = self.removals.pop_front()
        {
            (self.start, self.bytes) = (position, self.bytes - frames.len());
        }
    }

    /// The bulk joins, leaves and disconnects for a peer that has the sender's operations up to number `after`, while
    /// this node has them up to `upto`. If some have been evicted, the reply is empty and ends at `after`.
    pub(super) fn since(&self, after: u64, upto: u64) -> Missed {
        if after < self.start {
            return Missed { upto: after, frames: Bytes::new() };
        }
        let later = self.removals.iter().filter(|(position, _)| *position > after);
        Missed { upto, frames: later.flat_map(|(_, frames)| frames.iter().copied()).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::command::{BulkAction, Target};

    #[test]
    fn after_an_eviction_only_a_peer_that_has_the_evicted_bulk_operations_gets_the_rest() {
        let (mut record, rooms) = (Record::default(), vec!["r".repeat(BYTES_MAX / 4).into()]);
        for position in 1..=5 {
            let target = Target { namespace: "/".into(), rooms: rooms.clone(), ..Target::default() };
            let action = BulkAction::Disconnect { close: false };
            record.push(position, &Command::Bulk(Bulk { target, action, position }));
        }
        let listed = |after| {
            let (upto, bulks) = record.since(after, 9).decode().unwrap();
            (upto, Vec::from_iter(bulks.iter().map(|bulk| bulk.position)))
        };
        assert_eq!([1, 2, 4].map(listed), [(1, vec![]), (9, vec![3, 4, 5]), (9, vec![5])]);
    }
}
