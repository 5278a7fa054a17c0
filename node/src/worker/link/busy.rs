//! For how long a worker's event loop has been busy, as the worker reports it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::worker::timings::BusyTime;

/// How long a worker's report of its busy time stays valid. A worker reports every second, unless it is idle.
const REPORT_HOLDS: Duration = Duration::from_millis(2_500);

#[derive(Clone, Copy, Debug)]
struct Reports {
    total: Duration,
    last: BusyTime,
    last_at: Instant,
}

/// The busy time of one worker's event loop, from the worker's reports. `None` until the first report.
#[derive(Debug, Default)]
pub(crate) struct Busy(Mutex<Option<Reports>>);

impl Busy {
    pub(crate) fn add(&self, last: BusyTime, now: Instant) {
        let reports = &mut *self.0.lock();
        let total = reports.map_or(Duration::ZERO, |it| it.total) + Duration::from_millis(last.busy_ms.into());
        *reports = Some(Reports { total, last, last_at: now });
    }

    /// How long the worker's event loop has been busy in total since the worker linked.
    pub(crate) fn total(&self) -> Option<Duration> {
        self.0.lock().map(|it| it.total)
    }

    /// The utilization of the worker's event loop in its last report. It is 0 once that report is too old, because an
    /// idle worker sends none.
    pub(crate) fn percent(&self, now: Instant) -> Option<u8> {
        self.0.lock().map(|it| if now < it.last_at + REPORT_HOLDS { it.last.percent() } else { 0 })
    }
}
