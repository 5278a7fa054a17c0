//! The namespaces that clients have just left.
//!
//! A stock Node.js server ignores the packets that it reads together with the DISCONNECT of their namespace, and closes
//! the connection for later ones. A worker cannot see which packets were read together, so the node drops them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use crate::formats::conn_key::ConnKey;

/// For this long after a client's DISCONNECT, its further packets for that namespace are silently dropped. A stock
/// server does the same with packets that it reads together with the DISCONNECT.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The most DISCONNECTs that a shard remembers. Few are needed, because it handles the packets of one network read
/// consecutively.
const ENTRIES_MAX: usize = 32;

/// The connection, the namespace and the expiry time of each leave, oldest first.
#[derive(Default)]
pub(crate) struct RecentLeaves(VecDeque<(ConnKey, ByteString, Instant)>);

impl RecentLeaves {
    pub(crate) fn insert(&mut self, key: ConnKey, namespace: ByteString, now: Instant) {
        if self.0.len() == ENTRIES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, namespace, now + KEPT_FOR));
    }

    pub(crate) fn remove(&mut self, key: ConnKey, namespace: &str) {
        self.0.retain(|(other, left, _)| *other != key || *left != namespace);
    }

    pub(crate) fn contains(&mut self, key: ConnKey, namespace: &str, now: Instant) -> bool {
        while self.0.pop_front_if(|(.., until)| *until <= now).is_some() {}
        self.0.iter().any(|(other, left, _)| *other == key && *left == namespace)
    }
}
