//! Tags: numbers that a room frame carries beyond its header, which has no free bits.
//!
//! A tag is an entry at the start of `except`: a zero byte, a letter, and hexadecimal numbers with dots between them.
//! No room has such a name, so every version keeps the tag and excludes no client for it.

use super::message::{Frame, Origin};
use crate::NodeId;

/// The revision of an edited message, and the epoch and offset of the edit's record.
pub(super) const EDITED: &str = "\0e";
/// The origin of a restored message in the cluster that first accepted it.
const RESTORED: &str = "\0r";
/// In the record of an edit: the message's offset, and the slot's epoch and offset when the message was read.
pub(super) const TARGET: &str = "\0t";

impl Frame {
    pub(super) fn tag<const N: usize>(&self, name: &str) -> Option<[u64; N]> {
        let mut tags = self.except.iter().take_while(|entry| is_tag(entry));
        let (mut parts, mut numbers) = (tags.find_map(|tag| tag.strip_prefix(name))?.split('.'), [0; N]);
        for number in &mut numbers {
            *number = u64::from_str_radix(parts.next()?, 16).ok()?;
        }
        Some(numbers)
    }

    pub(super) fn set_tag(&mut self, name: &str, numbers: &[u64]) {
        self.except.retain(|entry| !(is_tag(entry) && entry.starts_with(name)));
        if self.except.len() >= usize::from(u8::MAX) {
            // The last entry may hold a removal.
            self.except.remove(self.except.len() - 2);
        }
        let numbers: Vec<String> = numbers.iter().map(|number| format!("{number:x}")).collect();
        self.except.insert(0, format!("{name}{}", numbers.join(".")).into());
    }

    /// Identifies the message in every cluster and backup that holds it.
    pub fn identity(&self) -> Origin {
        let first = self.tag(RESTORED).and_then(|[node, generation, shard, oseq]| {
            Some(Origin { node: NodeId(node.try_into().ok()?), generation, shard: shard.try_into().ok()?, oseq })
        });
        first.unwrap_or(self.origin)
    }

    /// The entries of `except` that the publisher has set: those that hold neither a tag nor a removal.
    pub fn exceptions(&self) -> impl Iterator<Item = &str> {
        let entries = self.except.iter().take(self.except.len() - usize::from(self.removes().is_some()));
        entries.map(|entry| &**entry).filter(|entry| !is_tag(entry))
    }

    /// Whether the message came from a backup.
    pub(crate) fn is_restored(&self) -> bool {
        self.tag::<0>(RESTORED).is_some()
    }

    /// Gives a message from a backup an origin in this cluster, and keeps its identity.
    pub(crate) fn set_restored_by(&mut self, origin: Origin) {
        let Origin { node, generation, shard, oseq } = self.identity();
        self.set_tag(RESTORED, &[node.0.into(), generation, shard.into(), oseq]);
        self.origin = origin;
    }
}

/// Whether an entry of a frame's `except` list is a tag (encoded metadata) instead of an excluded room. A tag begins
/// with a zero byte and contains a dot. A publisher's own entry may also begin with a zero byte, but then has no dot.
fn is_tag(entry: &str) -> bool {
    entry.starts_with('\0') && entry.contains('.')
}
