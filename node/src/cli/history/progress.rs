//! Prints the progress of a backup or a restore to standard error.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use crate::{cli::print_error, runtime::clock};

const INTERVAL: Duration = Duration::from_secs(2);

/// Limits the rate of progress lines.
pub(super) struct Progress {
    due: Instant,
}

impl Progress {
    pub(super) fn new() -> Progress {
        Progress { due: clock::now() + INTERVAL }
    }

    pub(super) fn report(&mut self, line: impl Display) {
        if clock::now() >= self.due {
            *self = Progress::new();
            print_error(line);
        }
    }
}
