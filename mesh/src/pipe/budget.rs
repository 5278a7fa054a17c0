//! Limits on the number of pipes per link and on their unacknowledged bytes.
//!
//! A pipe *owes* bytes from just before it writes them until the peer acknowledges them. Whatever a pipe owes beyond
//! [`FREE`] is reserved from the budget of its use. A dropped pipe releases its reservation.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{FREE, PipeUse, WINDOW};

/// The maximum number of open short-lived pipes from this node to one peer. Most of them carry waiting long-polls.
const BRIEF: usize = 2_048;
/// The number of long-lived pipes (byte streams between nodes) for which a new link reserves capacity.
const LONG_LIVED: usize = 1_024;
/// The maximum number of long-lived pipes to one peer. It is so high that memory usually runs out first.
const LONG_LIVED_MAX: usize = 1 << 18;
/// The number of pipes (byte streams between nodes) of both kinds for which a new link reserves capacity.
pub(crate) const PIPES: usize = BRIEF + LONG_LIVED;
/// The unacknowledged bytes that all pipes of one [`PipeUse`] may have together, in addition to [`FREE`] bytes each.
const BUDGET: usize = 1 << 20;
/// The most bytes that [`PIPES`] open pipes can have in flight in one direction of a link.
pub(crate) const WORST: usize = 2 * BUDGET + PIPES * FREE;

const _: () = assert!(BUDGET >= 16 * WINDOW, "one pipe is a small part of the budget");

/// The local pipe limits of one link, for each use.
#[derive(Debug)]
pub(crate) struct Pipes {
    open: [Arc<Semaphore>; 2],
    budgets: [Arc<Semaphore>; 2],
    /// Each long-lived pipe of the link holds a clone, so the reference count is their number.
    long_lived: Arc<()>,
}

impl Pipes {
    pub(crate) fn new() -> Pipes {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let open = [BRIEF, LONG_LIVED_MAX].map(semaphore);
        Pipes { open, budgets: [BUDGET; 2].map(semaphore), long_lived: Arc::default() }
    }

    /// How many pipes beyond the initial [`PIPES`] the link must reserve capacity for, so that at least `LONG_LIVED / 2`
    /// more long-lived pipes can be opened.
    pub(crate) fn further(&self) -> usize {
        let open = (Arc::strong_count(&self.long_lived) - 1).min(2 * LONG_LIVED_MAX);
        (open + LONG_LIVED / 2).next_multiple_of(LONG_LIVED) - LONG_LIVED
    }

    /// Returns a token that counts a long-lived pipe as open until the token is dropped. `None` for a short-lived pipe.
    pub(super) fn count(&self, purpose: PipeUse) -> Option<Arc<()>> {
        (purpose == PipeUse::LongLived).then(|| self.long_lived.clone())
    }

    /// A permit to open one more pipe; `None` at the limit.
    pub(super) fn permit(&self, purpose: PipeUse) -> Option<OwnedSemaphorePermit> {
        self.open[purpose as usize].clone().try_acquire_owned().ok()
    }

    /// The byte budget shared by all pipes with this `purpose`.
    pub(super) fn budget(&self, purpose: PipeUse) -> Arc<Semaphore> {
        self.budgets[purpose as usize].clone()
    }
}

/// The unacknowledged bytes of one pipe, and its reservation from the budget.
#[derive(Debug)]
pub(super) struct Account {
    budget: Arc<Semaphore>,
    debt: Mutex<Debt>,
    acknowledged: Notify,
}

#[derive(Debug, Default)]
struct Debt {
    owed: usize,
    held: Option<OwnedSemaphorePermit>,
}

impl Account {
    pub(super) fn new(budget: Arc<Semaphore>) -> Account {
        Account { budget, debt: Mutex::default(), acknowledged: Notify::new() }
    }

    /// Waits until the window and the budget allow `bytes` more in flight, then counts them.
    pub(super) async fn reserve(&self, bytes: usize) {
        while self.debt.lock().owed + bytes > WINDOW {
            self.acknowledged.notified().await;
        }
        let more = self.debt.lock().lacking(bytes);
        // Acquiring cannot fail, because the semaphore is never closed.
        let permit = self.budget.clone().acquire_many_owned(more).await.ok();
        let mut debt = self.debt.lock();
        debt.owed += bytes;
        match (&mut debt.held, permit) {
            (Some(held), Some(permit)) => held.merge(permit),
            (held, permit) => *held = permit,
        }
        debt.release_surplus();
    }

    /// Applies the body of an acknowledgement frame. Returns `false` if it is malformed, or acknowledges no bytes or
    /// more than are outstanding.
    pub(super) fn acknowledge(&self, body: &[u8]) -> bool {
        let Some(bytes) = body.try_into().ok().map(u32::from_be_bytes).and_then(|bytes| usize::try_from(bytes).ok())
        else {
            return false;
        };
        let mut debt = self.debt.lock();
        if bytes == 0 || bytes > debt.owed {
            return false;
        }
        debt.owed -= bytes;
        debt.release_surplus();
        drop(debt);
        self.acknowledged.notify_one();
        true
    }
}

impl Debt {
    fn held(&self) -> usize {
        self.held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// The additional budget to reserve before `bytes` more are sent; at most one window.
    fn lacking(&self, bytes: usize) -> u32 {
        let due = (self.owed + bytes).saturating_sub(FREE);
        u32::try_from(due.saturating_sub(self.held())).unwrap_or(u32::MAX)
    }

    /// Releases the part of the reservation that is no longer needed.
    fn release_surplus(&mut self) {
        let surplus = self.held().saturating_sub(self.owed.saturating_sub(FREE));
        if let Some(held) = &mut self.held {
            drop(held.split(surplus));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::{Pin, pin},
        task::{Context, Waker},
    };

    use super::*;

    fn took(bytes: usize) -> [u8; 4] {
        u32::try_from(bytes).unwrap().to_be_bytes()
    }

    fn is_ready(owing: Pin<&mut impl Future<Output = ()>>) -> bool {
        owing.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_pipe_waits_for_its_window_and_reserves_budget_beyond_the_free_allowance() {
        let budget = Arc::new(Semaphore::new(BUDGET));
        let account = Account::new(budget.clone());
        assert!(is_ready(pin!(account.reserve(FREE))));
        assert_eq!(budget.available_permits(), BUDGET, "the free allowance uses no budget");
        assert!(is_ready(pin!(account.reserve(WINDOW - FREE))));
        assert_eq!(budget.available_permits(), BUDGET - (WINDOW - FREE));
        let mut next = pin!(account.reserve(1));
        assert!(!is_ready(next.as_mut()));
        assert!(account.acknowledge(&took(WINDOW - 10)));
        assert!(is_ready(next.as_mut()));
        assert_eq!(budget.available_permits(), BUDGET);
    }

    #[test]
    fn pipes_wait_for_their_shared_budget_and_release_it_when_dropped() {
        let budget = Arc::new(Semaphore::new(WINDOW));
        let [first, second] = [(), ()].map(|()| Account::new(budget.clone()));
        assert!(is_ready(pin!(first.reserve(WINDOW))));
        let mut waiting = pin!(second.reserve(WINDOW));
        assert!(!is_ready(waiting.as_mut()));
        drop(first);
        assert!(is_ready(waiting.as_mut()));
        assert_eq!(budget.available_permits(), FREE);
    }

    #[test]
    fn a_peer_cannot_acknowledge_more_than_was_sent() {
        let account = Account::new(Arc::new(Semaphore::new(BUDGET)));
        assert!(is_ready(pin!(account.reserve(5))));
        for invalid in [&took(6)[..], &took(0), &[0, 0, 1], &[]] {
            assert!(!account.acknowledge(invalid), "{invalid:?}");
        }
        assert!(account.acknowledge(&took(5)) && !account.acknowledge(&took(1)));
    }
}
