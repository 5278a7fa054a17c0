//! Chooses the shard whose thread reads and writes a link.
//!
//! Invariant: the links of one worker share a thread. A link that is being replaced therefore passes on its last commands
//! before the new link passes on its first.

use std::collections::HashMap;

use parking_lot::Mutex;

/// The shards of a node's workers.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    shards: usize,
    /// By worker id: its shard, and the number of its links.
    workers: Mutex<HashMap<String, (usize, usize)>>,
}

impl Placement {
    pub(crate) fn new(shards: usize) -> Placement {
        Placement { shards, ..Placement::default() }
    }

    /// Assigns a link to its worker's shard. A new worker gets the shard with the fewest.
    pub(crate) fn assign(&self, worker: &str) -> Assignment<'_> {
        let mut workers = self.workers.lock();
        let load = |shard: &usize| workers.values().filter(|(of, _)| of == shard).count();
        let idlest = (0..self.shards).min_by_key(load).unwrap_or(0);
        let (shard, links) = workers.entry(worker.to_owned()).or_insert((idlest, 0));
        *links += 1;
        Assignment { placement: self, worker: worker.to_owned(), shard: *shard }
    }
}

/// The place of one link, until it is dropped.
pub(crate) struct Assignment<'a> {
    placement: &'a Placement,
    worker: String,
    shard: usize,
}

impl Assignment<'_> {
    pub(crate) fn shard(&self) -> usize {
        self.shard
    }
}

impl Drop for Assignment<'_> {
    fn drop(&mut self) {
        self.placement.workers.lock().retain(|worker, (_, links)| {
            *links -= usize::from(*worker == self.worker);
            *links > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_are_spread_over_the_shards_and_keep_theirs_while_they_have_a_link() {
        let placement = Placement::new(3);
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|worker| placement.assign(worker));
        assert_eq!([&a, &b, &c, &d].map(Assignment::shard), [0, 1, 2, 0]);
        drop(c);
        let again = placement.assign("b");
        drop(b);
        assert_eq!([again.shard(), placement.assign("e").shard()], [1, 2]);
    }
}
