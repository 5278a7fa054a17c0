//! The keys of `workers.route_by`, and the state about them that a node's threads share.
//!
//! | Module | Job |
//! |---|---|
//! | `rules` | Finds the keys in requests, packets and responses |
//! | `expected` | The clients that reconnect after a refused move |
//! | `activity` | The matches, moves and faults that `starling status` shows |

pub(crate) mod activity;
pub(crate) mod expected;
pub(crate) mod rules;

use std::{
    fmt,
    num::NonZeroU64,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::{activity::Activity, expected::Expected};

/// The node warns that `workers.route_by` may be wrong if this many of its first handshakes all lack a routing key. A
/// single one proves little, because it may come from a page that needs no key, such as a lobby.
const MISSES_TO_WARN: u8 = 3;

/// The namespace of a `CLAIM` for a request, or for a search for the key's worker. The worker forgets a key that has had
/// only such claims before any other.
pub(crate) const LOOKUP: &str = "lookup";

/// A node's state for `workers.route_by`.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    expected: Expected,
    activity: Activity,
    key_check: KeyCheck,
}

impl Routing {
    pub(crate) fn expected(&self) -> &Expected {
        &self.expected
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.activity
    }

    pub(crate) fn key_check(&self) -> &KeyCheck {
        &self.key_check
    }
}

/// The hash of the value that `workers.route_by` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RouteKey(NonZeroU64);

impl RouteKey {
    pub(crate) fn of(value: &[u8]) -> RouteKey {
        RouteKey(NonZeroU64::new(xxh3_64(value)).unwrap_or(NonZeroU64::MIN))
    }

    /// Reads a key as it is displayed.
    pub(crate) fn parse(text: &str) -> Option<RouteKey> {
        NonZeroU64::new(u64::from_str_radix(text, 16).ok()?).map(RouteKey)
    }

    pub(super) fn bits(self) -> u64 {
        self.0.get()
    }

    /// A hash of the key and a worker's id.
    pub(super) fn weight(self, worker: &str) -> u64 {
        xxh3_64_with_seed(worker.as_bytes(), self.0.get())
    }
}

impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Detects that clients do not send the query parameter, cookie or header that `workers.route_by` names.
#[derive(Debug, Default)]
pub(crate) struct KeyCheck {
    /// Counts the first handshakes without a routing key. It stays at `MISSES_TO_WARN` once a handshake has had a key,
    /// or the warning has been logged.
    misses: AtomicU8,
}

impl KeyCheck {
    /// Records whether a handshake had a routing key. Returns true exactly once, if the first `MISSES_TO_WARN` all had
    /// none.
    pub(crate) fn is_never_found(&self, key: Option<RouteKey>) -> bool {
        let next = |misses| (misses < MISSES_TO_WARN).then(|| if key.is_some() { MISSES_TO_WARN } else { misses + 1 });
        self.misses.try_update(Relaxed, Relaxed, next) == Ok(MISSES_TO_WARN - 1) && key.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_keys_are_reported_once_and_only_if_no_handshake_has_had_one() {
        let reports = |keys: [Option<RouteKey>; 5]| {
            let check = KeyCheck::default();
            keys.map(|key| check.is_never_found(key))
        };
        assert_eq!(reports([None; 5]), [false, false, true, false, false]);
        assert_eq!(reports([None, None, Some(RouteKey::of(b"a")), None, None]), [false; 5]);
    }
}
