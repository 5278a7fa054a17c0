//! A kernel timer that wakes the thread of one Tokio runtime.

use std::{io, os::fd::OwnedFd, time::Duration};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::{Interest, unix::AsyncFd};

/// A one-shot timer. Another thread can set it without waking the runtime's thread.
#[derive(Debug)]
pub(crate) struct Alarm(AsyncFd<OwnedFd>);

impl Alarm {
    /// Creates an alarm for the current runtime. It does not expire until `set` is called.
    pub(crate) fn new() -> io::Result<Alarm> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        #[expect(deprecated, reason = "sound for an owned descriptor; the replacement is an unsafe function")]
        AsyncFd::with_interest(timer, Interest::READABLE).map(Alarm)
    }

    /// Makes the alarm expire after `delay`. This replaces its previous deadline.
    pub(crate) fn set(&self, delay: Duration) {
        // A delay of zero would turn the timer off.
        let Ok(it_value) = Timespec::try_from(delay.max(Duration::from_nanos(1))) else { return };
        let setting = Itimerspec { it_interval: Timespec::default(), it_value };
        // The call fails only for an invalid descriptor or time.
        _ = timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &setting);
    }

    /// Completes when the alarm expires. The descriptor needs no read, because Tokio reports each expiry as an edge.
    pub(crate) async fn expired(&self) {
        match self.0.readable().await {
            Ok(mut ready) => ready.clear_ready(),
            // The runtime has stopped.
            Err(_) => std::future::pending().await,
        }
    }
}
