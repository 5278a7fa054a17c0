//! The reads and scans that wait until `repair` has restored their slot.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The most requests that wait. Each holds a query, but no messages.
const WAITING_MAX: usize = 8_192;

/// Receives whether all known damage of the slot was repaired.
type Waiter = Box<dyn FnOnce(bool) + Send>;

#[derive(Default)]
pub(crate) struct Repairs {
    waiting: Mutex<Vec<(u16, Waiter)>>,
    added: Notify,
}

impl Repairs {
    /// Calls `waiter` after the next repair of `slot`, or at once with `false` if too many requests wait.
    pub(crate) fn request(&self, slot: u16, waiter: impl FnOnce(bool) + Send + 'static) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            drop(waiting);
            return waiter(false);
        }
        waiting.push((slot, Box::new(waiter)));
        self.added.notify_one();
    }

    /// Removes all requests, and groups them by slot.
    pub(super) fn take(&self) -> BTreeMap<u16, Vec<Waiter>> {
        let mut slots: BTreeMap<u16, Vec<Waiter>> = BTreeMap::new();
        self.waiting.lock().drain(..).for_each(|(slot, waiter)| slots.entry(slot).or_default().push(waiter));
        slots
    }

    /// Completes when a request has been added.
    pub(super) async fn added(&self) {
        self.added.notified().await;
    }
}
