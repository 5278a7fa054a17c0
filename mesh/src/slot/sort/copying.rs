//! Carries out the plan of one room: reads its frames from the store in batches, and turns them into copies.
//!
//! Invariant: only the last copy removes frames, so an interruption loses nothing.

use std::{collections::BTreeMap, sync::Arc};

use super::plan::{Entry, Plan};
use crate::{
    room::RoomKey,
    slot::{api::Output, log::Found},
    wire::message::Frame,
};

/// The most frames and bytes in a batch. The last frame may exceed the bytes.
const BATCH_FRAMES: u32 = 1_024;
const BATCH_BYTES: usize = 512 * 1024;

/// The progress of one room's plan.
#[derive(Debug)]
pub(super) struct Copying {
    room: RoomKey,
    plan: Plan,
    /// The frames of the current batch that were read, by offset; `None` for one that retention has removed.
    read: BTreeMap<u64, Option<Arc<Frame>>>,
}

impl Copying {
    pub(super) fn new(room: RoomKey, plan: Plan) -> Copying {
        Copying { room, plan, read: BTreeMap::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.plan.copies.is_empty()
    }

    /// The store request for more of the current batch; `None` if the batch is complete.
    pub(super) fn request(&self, read: u64) -> Option<Output> {
        let (first, upto) = self.unread()?;
        let (room, after) = (self.room.clone(), first - 1);
        Some(Output::Read { read, room, after, upto, count: BATCH_FRAMES, newest: false, size: u32::MAX })
    }

    /// Adds the store's reply to [`Copying::request`].
    pub(super) fn add(&mut self, Found { frames, more }: Found) {
        let Some((first, upto)) = self.unread() else { return };
        let end = if more { frames.last().map_or(0, |frame| frame.n) } else { upto };
        let mut frames: BTreeMap<u64, Arc<Frame>> = frames.into_iter().map(|frame| (frame.n, frame)).collect();
        let covered: Vec<u64> = self.batch().map(|entry| entry.n).filter(|n| (first..=end).contains(n)).collect();
        self.read.extend(covered.into_iter().map(|n| (n, frames.remove(&n))));
    }

    /// Takes the copies of a complete batch, with the offsets that follow `last_offset`.
    pub(super) fn take_batch(&mut self, last_offset: u64) -> Vec<Frame> {
        let count = self.batch().count();
        let frames = self.plan.copies.drain(..count).filter_map(|entry| self.read.remove(&entry.n).flatten());
        let mut copies = Vec::new();
        for (n, frame) in (last_offset + 1..).zip(frames) {
            copies.push(Frame { n, prev: std::mem::replace(&mut self.plan.prev, n), ..frame.to_copy() });
        }
        if let Some(last) = copies.last_mut().filter(|_| self.is_done()) {
            last.set_removes(&self.plan.removes);
        }
        copies
    }

    fn batch(&self) -> impl Iterator<Item = &Entry> {
        let mut bytes = 0;
        self.plan.copies.iter().take(BATCH_FRAMES as usize).take_while(move |entry| {
            bytes += entry.bytes;
            bytes - entry.bytes < BATCH_BYTES
        })
    }

    /// The lowest and highest unread offset of one branch in the batch. A branch's frames lie close together.
    fn unread(&self) -> Option<(u64, u64)> {
        let unread = || self.batch().filter(|entry| !self.read.contains_key(&entry.n));
        let first = unread().min_by_key(|entry| entry.n)?;
        Some((first.n, unread().filter(|entry| entry.branch == first.branch).map(|entry| entry.n).max()?))
    }
}
