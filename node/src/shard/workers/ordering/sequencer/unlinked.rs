//! The senders whose frames have reached a shard before their first link, as they can after a pause of the node.

use std::collections::VecDeque;

/// Most senders in a room's history have ended and never link, so only the latest are kept.
const SENDERS_MAX: usize = 256;

/// Each sender with the highest number of its frames, newest first.
#[derive(Default)]
pub(super) struct Unlinked(VecDeque<(String, u64)>);

impl Unlinked {
    pub(super) fn note_passed(&mut self, sender: &str, number: u64) {
        if let Some((_, passed)) = self.0.iter_mut().find(|(known, _)| known == sender) {
            *passed = number.max(*passed);
        } else {
            self.0.truncate(SENDERS_MAX - 1);
            self.0.push_front((sender.to_owned(), number));
        }
    }

    pub(super) fn passed(&self, sender: &str) -> u64 {
        self.0.iter().find(|(known, _)| known == sender).map_or(0, |(_, passed)| *passed)
    }
}
