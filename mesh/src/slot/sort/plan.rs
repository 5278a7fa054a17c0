//! Decides what a room's history must be after a merge, and which frames have to move for that.
//!
//! The frames of one merge form a branch. All other frames form the main branch.
//!
//! Invariants:
//! - Each branch keeps its order, whatever its timestamps are. Branches interleave by time.
//! - A merged frame stays before the frames that were published after it was merged.
//! - A message has the place of its first frame, and the content of its highest revision.
//! - The plan depends only on the stored frames, so any later owner can finish an interrupted one.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::RangeInclusive,
    time::Duration,
};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    slot::log::ID_WINDOW,
    wire::{
        message::{Frame, Origin},
        rewrite::deletion_covers,
    },
};

/// What the plan needs to know of a stored frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) n: u64,
    pub(super) bytes: usize,
    pub(super) branch: u16,
    prev: u64,
    time_ms: u64,
    origin: Origin,
    /// The hash of the publisher's `id`.
    id: Option<u64>,
    /// The first offset that the frame removes.
    removes_from: Option<u64>,
    is_deletion: bool,
    is_restored: bool,
    revision: u64,
}

impl Entry {
    pub(super) fn of(frame: &Frame) -> Entry {
        Entry {
            n: frame.n,
            bytes: frame.size(),
            branch: frame.branch(),
            prev: frame.prev,
            time_ms: frame.time_ms,
            origin: frame.identity(),
            id: (!frame.id.is_empty()).then(|| xxh3_64(frame.id.as_bytes())),
            removes_from: frame.removes().map(|offsets| *offsets.start()),
            is_deletion: frame.is_deletion(),
            is_restored: frame.is_restored(),
            revision: frame.revision(),
        }
    }

    fn is_deleted_by(&self, deletion: &Entry, now_ms: u64) -> bool {
        let is_earlier = self.n < deletion.n;
        if self.branch == deletion.branch {
            return is_earlier;
        }
        (is_earlier || self.branch != 0) && deletion_covers(deletion.time_ms, self.time_ms, now_ms)
    }
}

/// The rewrite of the end of one room's history.
#[derive(Debug)]
pub(super) struct Plan {
    /// The frames to append again, in their new order. There is at least one.
    pub(super) copies: VecDeque<Entry>,
    /// The `prev` of the first copy.
    pub(super) prev: u64,
    /// The offsets that the last copy removes.
    pub(super) removes: RangeInclusive<u64>,
}

impl Plan {
    /// The plan for a room that stores these frames and retains `size` messages; `None` if the room is in order.
    pub(super) fn of(stored: &[Entry], size: usize, now_ms: u64) -> Option<Plan> {
        let (firsts, revised) = distinct(stored);
        let (deletions, mut messages): (Vec<&Entry>, Vec<&Entry>) =
            firsts.into_iter().partition(|entry| entry.is_deletion);
        messages.retain(|message| !deletions.iter().any(|deletion| message.is_deleted_by(deletion, now_ms)));
        let deletion = deletions.into_iter().max_by_key(|deletion| deletion.time_ms);
        let messages = interleave(messages).map(|entry| revised.get(&entry.n).copied().unwrap_or(entry));
        let mut wanted: Vec<&Entry> = deletion.into_iter().chain(messages).collect();

        let in_place = stored.iter().zip(&wanted).take_while(|(stored, wanted)| stored.n == wanted.n).count();
        if in_place == stored.len() {
            return None;
        }
        // A removal needs a copy to carry it.
        let mut kept = in_place.min(wanted.len().checked_sub(1)?);
        // An absent node has not applied the removals that the removed frames carry, so this one must include them.
        for (at, entry) in stored.iter().enumerate().rev() {
            if let Some(from) = entry.removes_from.filter(|_| at >= kept) {
                kept = kept.min(stored.partition_point(|entry| entry.n < from));
            }
        }
        let (last, mut prev) = (stored.last()?.n, stored.get(kept)?.prev);
        // One more message is copied than clients can read. The first readable one then links to no earlier position,
        // so a read from any of them reports a gap.
        let beyond_size = wanted.len().saturating_sub(size + 1);
        if kept < beyond_size {
            wanted.drain(usize::from(deletion.is_some())..beyond_size);
            (kept, prev) = (0, last);
        }
        let first = stored[..kept].last().map_or(0, |entry| entry.n + 1);
        Some(Plan { copies: wanted.into_iter().skip(kept).copied().collect(), prev, removes: first..=last })
    }
}

/// The first frame of each publish, and by its offset any later frame with the highest revision. A publisher that
/// repeated an `id` in another branch has published once.
fn distinct(stored: &[Entry]) -> (Vec<&Entry>, HashMap<u64, &Entry>) {
    let (mut origins, mut ids) = (HashMap::<Origin, &Entry>::new(), HashMap::<u64, &Entry>::new());
    let (mut firsts, mut revised) = (Vec::new(), HashMap::new());
    for entry in stored {
        let retried = entry.id.and_then(|id| ids.get(&id).copied()).filter(|first| {
            first.branch != entry.branch && Duration::from_millis(first.time_ms.abs_diff(entry.time_ms)) < ID_WINDOW
        });
        let first = *origins.entry(entry.origin).or_insert(retried.unwrap_or(entry));
        if first.n == entry.n {
            ids.extend(entry.id.map(|id| (id, entry)));
            firsts.push(entry);
        } else if entry.revision > revised.get(&first.n).unwrap_or(&first).revision {
            revised.insert(first.n, entry);
        }
    }
    (firsts, revised)
}

fn interleave(messages: Vec<&Entry>) -> impl Iterator<Item = &Entry> {
    let mut branches: BTreeMap<u16, VecDeque<&Entry>> = BTreeMap::new();
    for message in messages {
        branches.entry(message.branch).or_default().push_back(message);
    }
    std::iter::from_fn(move || {
        let heads = || branches.values().filter_map(VecDeque::front);
        let lowest = heads().map(|head| head.n).min()?;
        let candidates = heads().filter(|head| head.branch != 0 || head.n == lowest);
        // Within a millisecond, the origin gives the order of one node's publishes, and a restore continues what
        // the room had before.
        let branch =
            candidates.min_by_key(|head| (head.time_ms, head.is_restored.then_some(head.n), head.origin))?.branch;
        branches.get_mut(&branch)?.pop_front()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    /// A log of (branch, time) pairs. The time also identifies the publish, and multiples of 100 are deletions.
    fn log(frames: &[(u16, u64)]) -> Vec<Entry> {
        let entry = |(n, &(branch, time_ms)): (u64, &(u16, u64))| {
            let origin = Origin { node: NodeId(0), generation: 1, shard: 0, oseq: time_ms };
            let is_deletion = time_ms % 100 == 0;
            Entry {
                n,
                bytes: 1,
                branch,
                prev: n - 1,
                time_ms,
                origin,
                id: None,
                removes_from: None,
                is_deletion,
                is_restored: false,
                revision: 0,
            }
        };
        (1..).zip(frames).map(entry).collect()
    }

    /// The times of the copies, and the removed offsets.
    fn plan(stored: &[Entry], size: usize) -> Option<(Vec<u64>, RangeInclusive<u64>)> {
        Plan::of(stored, size, 1_000).map(|plan| (plan.copies.iter().map(|copy| copy.time_ms).collect(), plan.removes))
    }

    #[test]
    fn branches_interleave_by_time_and_keep_their_order_when_a_clock_went_back() {
        let stored = log(&[(0, 1), (0, 5), (0, 9), (1, 4), (2, 7), (1, 2)]);
        assert_eq!(plan(&stored, 9), Some((vec![4, 2, 5, 7, 9], 2..=6)));
        assert_eq!(plan(&log(&[(0, 5), (0, 1), (1, 9), (0, 7)]), 9), None);
    }

    #[test]
    fn only_the_newest_messages_are_copied() {
        assert_eq!(plan(&log(&[(0, 7), (0, 8), (1, 1), (1, 2)]), 2), Some((vec![2, 7, 8], 0..=4)));
    }

    #[test]
    fn repeated_publishes_and_the_copies_of_an_interrupted_plan_are_removed() {
        assert_eq!(plan(&log(&[(0, 1), (0, 2), (1, 1), (1, 2)]), 9), Some((vec![2], 2..=4)));
        assert_eq!(plan(&log(&[(0, 5), (1, 1), (0, 1), (0, 6)]), 9), Some((vec![1, 5, 6], 0..=4)));
        let mut retried = log(&[(0, 1), (1, 2), (1, 500_001)]);
        retried.iter_mut().for_each(|entry| entry.id = Some(7));
        assert_eq!(plan(&retried, 9), Some((vec![500_001], 2..=3)));
    }

    #[test]
    fn a_removal_includes_those_that_the_removed_frames_carried() {
        let mut stored = log(&[(0, 1), (0, 2), (0, 5), (1, 4)]);
        stored[2].removes_from = Some(2);
        assert_eq!(plan(&stored, 9), Some((vec![2, 4, 5], 2..=4)));
    }

    #[test]
    fn a_deletion_covers_older_messages_of_other_branches_and_no_later_ones_of_its_own() {
        assert_eq!(plan(&log(&[(0, 100), (0, 7), (1, 8), (1, 101)]), 9), Some((vec![101], 3..=4)));
        let merged = log(&[(0, 1), (0, 101), (1, 100), (1, 2), (0, 3)]);
        assert_eq!(plan(&merged, 9), Some((vec![100, 2, 101, 3], 0..=5)));
        assert_eq!(plan(&log(&[(0, 9_000_000), (1, 8)]), 9), None, "the deletion came from a wrong clock");
    }
}
