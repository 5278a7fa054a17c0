//! Delays the handshake of a polling client that reconnects while its old connection still receives its last POST.
//!
//! The application then runs the old socket's `disconnect` handlers before the new one's `connection` handlers, as on a
//! stock server. A client is known only by a hash of its address, so others can be delayed too, usually by half
//! a second.

use std::{hash::BuildHasher as _, net::IpAddr, time::Instant};

use parking_lot::{Mutex, MutexGuard};

const BUCKETS: u64 = 1024;

/// For each bucket of addresses, when the last of their closed polling connections ends.
#[derive(Debug)]
pub(crate) struct Reconnects(Box<[Mutex<Option<Instant>>]>);

impl Default for Reconnects {
    fn default() -> Reconnects {
        Reconnects((0..BUCKETS).map(|_| Mutex::default()).collect())
    }
}

impl Reconnects {
    pub(crate) fn delay(&self, address: IpAddr, until: Instant) {
        let mut bucket = self.bucket(address);
        *bucket = bucket.max(Some(until));
    }

    /// Until when a polling handshake from this address has to wait, if it does.
    pub(crate) fn delayed_until(&self, address: IpAddr, now: Instant) -> Option<Instant> {
        self.bucket(address).filter(|until| now < *until)
    }

    fn bucket(&self, address: IpAddr) -> MutexGuard<'_, Option<Instant>> {
        let hash = foldhash::fast::FixedState::default().hash_one(address);
        self.0[usize::try_from(hash % BUCKETS).unwrap_or(0)].lock()
    }
}
