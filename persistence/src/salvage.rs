//! Rebuilds the index from the segments alone, when the catalog is lost or does not agree with them.
//!
//! Invariants:
//! - It changes no file. A segment with a damaged log is marked, and compaction replaces it.
//! - Writes may be missing anywhere in the log, so markers and the values of `put_meta` are dropped.
//! - Segments are read in the order of their ids, so a forget applies only to records that were written before it.

mod search;
mod segment;

use self::segment::Salvaged;
use crate::{
    checkpoint::Checkpoint,
    error::Fault,
    frame::{FileId, Item},
    index::{Condition, Index, Staged},
    recovery::Recovery,
};

/// Builds the index. `known` is the last checkpoint, which may be outdated, or the default. New segments get ids from
/// `next_segment` on.
pub(crate) fn rebuild(files: &Recovery<'_>, known: &Checkpoint, next_segment: u64) -> Result<Index, Fault> {
    let (mut index, mut staged) = (files.empty_index(known, next_segment), Staged::default());
    // An earlier segment that the checkpoint does not list was about to be deleted.
    for id in files.segments().filter(|id| *id >= known.tail || known.segments.contains_key(id)) {
        let (log, bodies) = (files.read_whole(FileId::Log(id))?, files.read_whole(FileId::Bodies(id))?);
        let dead = known.segments.get(&id).map(|segment| &segment.dead);
        // Ordinals are known only up to the first unreadable part of the log.
        let mut ordinals = Some(0..);
        index.restore(id, log.len() as u64, std::iter::empty(), &mut staged);
        for found in segment::read(&log, &bodies) {
            match found {
                Salvaged::Record { header, offset, mut condition } => {
                    let was_dead = dead
                        .zip(ordinals.as_mut().and_then(Iterator::next))
                        .is_some_and(|(dead, at)| dead.contains(at));
                    if was_dead {
                        condition = Condition::Dead;
                    } else if condition == Condition::Damaged {
                        // A torn copy must not supersede its original.
                        index.insert(&mut staged);
                        condition = index.find(&header).map_or(condition, |_| Condition::Dead);
                    }
                    index.segments_mut().skip_bodies_to(id, offset);
                    index.restore(id, 0, std::iter::once((header, condition)), &mut staged);
                }
                Salvaged::Other(Item::Marker(..)) => {}
                Salvaged::Other(item) => {
                    index.insert(&mut staged);
                    index.apply(id, 0, &[item]);
                }
                Salvaged::Unreadable => {
                    ordinals = None;
                    index.segments_mut().mark_broken(id);
                }
            }
        }
        if staged.is_full() {
            index.insert(&mut staged);
        }
    }
    index.insert(&mut staged);
    index.remove_metas();
    index.remove_markers();
    Ok(index)
}
