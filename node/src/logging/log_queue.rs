//! The queue between the threads that log and the thread that writes the log.
//!
//! Invariant: logging neither fails nor waits for the output. A line that does not fit into the queue, or that the
//! output rejects, is dropped and counted. (`tracing-appender` bounds its queue in lines, and counts no failed writes.)

use std::{
    collections::VecDeque,
    io::{self, Write},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

const BYTES_MAX: usize = 1024 * 1024;

/// The queue for the standard error of this process.
pub(crate) static STDERR: LogQueue = LogQueue::new();

/// Lines that wait for the output. Each call of [`Write::write`] adds one line.
pub(crate) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
    dropped: u64,
}

impl LogQueue {
    const fn new() -> LogQueue {
        LogQueue { state: Mutex::new(State { lines: VecDeque::new(), bytes: 0, dropped: 0 }), changed: Condvar::new() }
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Writes the lines to `output`, and logs the number of dropped ones when the output has caught up.
    pub(crate) fn write_forever(&self, mut output: impl Write) -> ! {
        let mut reported = 0;
        loop {
            let has_caught_up = self.write_next(&mut output);
            let lines = self.dropped() - reported;
            if has_caught_up && lines > 0 {
                reported += lines;
                tracing::warn!(lines, "log lines were dropped because standard error was slow or unwritable");
            }
        }
    }

    /// Waits until the queue is empty, at most for `timeout`.
    pub(crate) fn drain(&self, timeout: Duration) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, timeout);
    }

    /// Waits for a line and writes it. Returns whether that succeeded and emptied the queue.
    fn write_next(&self, output: &mut impl Write) -> bool {
        let mut filled = self.state.lock();
        self.changed.wait_while(&mut filled, |state| state.lines.is_empty());
        let line = filled.lines.pop_front().unwrap_or_default();
        drop(filled);
        let is_written = output.write_all(&line).is_ok();
        let mut state = self.state.lock();
        state.bytes -= line.len();
        state.dropped += u64::from(!is_written);
        self.changed.notify_all();
        is_written && state.bytes == 0
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.bytes + line.len() > BYTES_MAX {
            state.dropped += 1;
        } else {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_and_a_failed_write_each_cost_one_line() {
        let (mut queue, mut output) = (&LogQueue::new(), Vec::new());
        (1..=3).for_each(|byte| queue.write_all(&vec![byte; BYTES_MAX / 2]).unwrap());
        assert_eq!(queue.dropped(), 1);
        assert!(!queue.write_next(&mut &mut [0; 0][..]));
        assert!(queue.write_next(&mut output));
        assert!(queue.dropped() == 2 && output == vec![2; BYTES_MAX / 2]);
    }
}
