//! The keys of `workers.route_by`.

use std::{fmt, num::NonZeroU64};

use http::{Request, header};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::route_by::RouteBy;

/// The hash of the value that `workers.route_by` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RouteKey(NonZeroU64);

impl RouteKey {
    pub(crate) fn of(value: &[u8]) -> RouteKey {
        RouteKey(NonZeroU64::new(xxh3_64(value)).unwrap_or(NonZeroU64::MIN))
    }

    /// Reads a key as it is displayed.
    pub(crate) fn parse(text: &str) -> Option<RouteKey> {
        NonZeroU64::new(u64::from_str_radix(text, 16).ok()?).map(RouteKey)
    }

    /// Returns `None` if the handshake has no such value.
    pub(crate) fn of_request<B>(by: &RouteBy, request: &Request<B>) -> Option<RouteKey> {
        match by {
            RouteBy::Query(name) => {
                let pairs: Vec<(String, String)> = serde_urlencoded::from_str(request.uri().query()?).ok()?;
                pairs.iter().find(|(key, _)| key == name).map(|(_, value)| RouteKey::of(value.as_bytes()))
            }
            RouteBy::Cookie(name) => {
                let lines = request.headers().get_all(header::COOKIE).iter();
                let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
                pairs
                    .find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
                    .map(RouteKey::of)
            }
            RouteBy::Header(name) => request.headers().get(name).map(|value| RouteKey::of(value.as_bytes())),
            RouteBy::Namespace => None,
        }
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
