//! The trace of a run: always a hash, and optionally readable lines.
//!
//! Invariant: equal runs have equal hashes. The hash covers every output of every node and every fault.

use std::{collections::VecDeque, hash::Hasher};

use xxhash_rust::xxh3::Xxh3;

use super::Ms;

/// The number of trace lines kept for debugging. `SIM_LINES` overrides it.
const LINES: usize = 400;

/// A running hash of a run's events, and optionally the most recent events as text.
pub(super) struct Trace {
    hash: Xxh3,
    /// The most recent lines; `None` if only the hash is needed.
    lines: Option<VecDeque<String>>,
    most: usize,
}

impl Trace {
    pub(super) fn new(written: bool) -> Trace {
        let most = std::env::var("SIM_LINES").ok().and_then(|lines| lines.parse().ok());
        Trace { hash: Xxh3::new(), lines: written.then(VecDeque::new), most: most.unwrap_or(LINES) }
    }

    /// Records an event at a node. `words` is called only if lines are kept.
    pub(super) fn note(&mut self, now: Ms, node: usize, what: &str, numbers: &[u64], words: impl FnOnce() -> String) {
        self.hash.write_u64(now);
        self.hash.write_usize(node);
        self.hash.write(what.as_bytes());
        for number in numbers {
            self.hash.write_u64(*number);
        }
        if let Some(lines) = &mut self.lines {
            lines.push_back(format!("{now:>7} N{node} {what} {}", words()));
            if lines.len() > self.most {
                lines.pop_front();
            }
        }
    }

    /// Adds sent bytes to the hash.
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.hash.write(bytes);
    }

    pub(super) fn digest(&self) -> u64 {
        self.hash.finish()
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = &String> {
        self.lines.iter().flatten()
    }
}
