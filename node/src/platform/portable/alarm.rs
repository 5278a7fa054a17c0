//! A portable replacement for the kernel timer in `linux::alarm`, built on Tokio's timers.

use std::{io, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

/// A one-shot timer. Setting it wakes the runtime's thread.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    deadline: Mutex<Option<Instant>>,
    changed: Notify,
}

impl Alarm {
    #[expect(clippy::unnecessary_wraps, reason = "creating the alarm of `linux` can fail")]
    pub(crate) fn new() -> io::Result<Alarm> {
        Ok(Alarm::default())
    }

    pub(crate) fn set(&self, delay: Duration) {
        *self.deadline.lock() = Instant::now().checked_add(delay);
        self.changed.notify_one();
    }

    pub(crate) async fn expired(&self) {
        while self.deadline.lock().take_if(|deadline| *deadline <= Instant::now()).is_none() {
            let deadline = *self.deadline.lock();
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
            }
        }
    }
}
