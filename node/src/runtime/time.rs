//! Timers for the tasks that also run in simulations. Tests use the `simulated` module. Production uses `timers` for
//! `sleep`, and Tokio for `timeout`.

use std::time::Duration;

#[cfg(not(test))]
pub(crate) use tokio::time::timeout;

use super::clock;
#[cfg(test)]
pub(crate) use super::simulated::{sleep, timeout};
#[cfg(not(test))]
pub(crate) use super::timers::sleep;

/// The only period at which an idle node without a cluster wakes its threads.
pub(crate) const IDLE_TICK: Duration = Duration::from_secs(1);

/// Completes at the next multiple of `period` in wall time, which is at most `period` away.
///
/// Wake-ups are most of what an idle node costs. Periodic tasks that wait with this share them, and so do the packets
/// of nodes whose clocks agree.
pub(crate) fn next_tick(period: Duration) -> impl Future<Output = ()> {
    sleep(until_tick(period))
}

/// How long [`next_tick`] would wait.
pub(crate) fn until_tick(period: Duration) -> Duration {
    let elapsed_us = clock::wall_us().checked_rem(clock::micros(period)).unwrap_or(0);
    period.saturating_sub(Duration::from_micros(elapsed_us))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::runtime::simulated;

    #[test]
    fn waits_that_begin_at_different_times_end_together() {
        simulated::begin(0, clock::now());
        let mut long = pin!(next_tick(Duration::from_secs(1)));
        simulated::advance(870);
        let mut short = pin!(next_tick(Duration::from_millis(200)));
        for (millis, expected) in [(129, None), (1, Some(()))] {
            simulated::advance(millis);
            assert_eq!([long.as_mut().now_or_never(), short.as_mut().now_or_never()], [expected; 2]);
        }
    }
}
