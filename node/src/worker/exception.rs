//! An exception that the application has not caught, as its worker reports it.
//!
//! Invariant: a report has no error message, because that can contain users' data.

use std::{
    fmt,
    sync::OnceLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::Deserialize;

use super::ConnId;

/// An application's own handler of uncaught exceptions may take this long to stop the process.
const STOP_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Exception {
    /// The name of the error's class.
    error: String,
    /// The event whose handler has failed, or empty.
    event: String,
    /// The connection whose handler has failed. Such an exception does not end the process.
    conn: Option<u64>,
    /// The process ends now.
    fatal: bool,
    /// Another node counts it.
    copy: bool,
}

impl Exception {
    pub(crate) fn event(&self) -> &str {
        &self.event
    }

    pub(crate) fn conn(&self) -> Option<ConnId> {
        self.conn.map(ConnId)
    }

    pub(crate) fn is_fatal(&self) -> bool {
        self.fatal
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.copy
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an uncaught {:.64}", self.error)?;
        if self.event.is_empty() { Ok(()) } else { write!(f, " in the handler of \"{:.100}\"", self.event) }
    }
}

/// Decides whether an exception is why a worker has left.
#[derive(Debug, Default)]
pub(crate) struct Exceptions {
    latest: Mutex<Option<(Instant, Exception)>>,
    crash: OnceLock<Exception>,
}

impl Exceptions {
    pub(crate) fn add(&self, exception: Exception, now: Instant) {
        if exception.fatal {
            self.crash.get_or_init(|| exception);
        } else {
            *self.latest.lock() = Some((now, exception));
        }
    }

    /// Records that the worker stops or is gone, although this node has not requested that.
    pub(crate) fn note_departure(&self, now: Instant) {
        let mut latest = self.latest.lock();
        if let Some((_, exception)) = latest.take().filter(|(time, _)| now < *time + STOP_TIME) {
            self.crash.get_or_init(|| exception);
        }
    }

    pub(crate) fn crash(&self) -> Option<&Exception> {
        self.crash.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn an_exception_that_the_worker_has_survived_does_not_explain_its_end() {
        for (delay, is_crash) in [(STOP_TIME / 2, true), (STOP_TIME, false)] {
            let (exceptions, now) = (Exceptions::default(), clock::now());
            exceptions.add(Exception::default(), now);
            exceptions.note_departure(now + delay);
            assert_eq!(exceptions.crash().is_some(), is_crash);
        }
    }
}
