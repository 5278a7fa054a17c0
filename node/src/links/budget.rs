//! A bounded resource of one link.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::worker::batch::Share;

pub(super) struct Budget {
    free: Arc<Semaphore>,
    size: usize,
}

impl Budget {
    pub(super) fn new(size: usize) -> Budget {
        Budget::shared(Arc::new(Semaphore::new(size)), size)
    }

    /// Creates a budget from a semaphore that all links share. `size` is its total number of permits.
    pub(super) fn shared(free: Arc<Semaphore>, size: usize) -> Budget {
        Budget { free, size }
    }

    pub(super) fn has(&self, amount: usize) -> bool {
        self.free.available_permits() >= amount.min(self.size)
    }

    /// Waits for a share. An amount beyond the budget waits until it can have all of it.
    pub(super) async fn take(&self, amount: usize) -> Share {
        let amount = u32::try_from(amount.min(self.size)).unwrap_or(u32::MAX);
        match self.free.clone().acquire_many_owned(amount).await {
            Ok(share) => Arc::new(share),
            // The semaphore is never closed.
            Err(_) => std::future::pending().await,
        }
    }
}
