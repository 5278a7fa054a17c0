//! Limits the CPU share of child processes by suspending them for part of every 100 ms, much as a container's CPU limit
//! does.
//!
//! Invariants: the caller removes a process before it waits for it, so no signal can reach a reused process id; a
//! process is never left suspended. The cycle has its own thread, because parsing a large reply blocks the runtime.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

const PERIOD: Duration = Duration::from_millis(100);

/// A set of processes, and the thread that suspends and resumes them once a limit is set.
#[derive(Default)]
pub(super) struct Throttle {
    processes: Arc<Mutex<Vec<Pid>>>,
    /// Dropping the sender ends the thread.
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Throttle {
    /// From now on the processes run only for this share of the time, which must be between 0 and 1.
    pub(super) fn limit(&mut self, share: f64) {
        let (sender, receiver) = mpsc::channel();
        let (processes, running) = (self.processes.clone(), PERIOD.mul_f64(share));
        let thread = std::thread::spawn(move || {
            while receiver.recv_timeout(running) == Err(RecvTimeoutError::Timeout) {
                send(&processes.lock(), Signal::STOP);
                std::thread::sleep(PERIOD.saturating_sub(running));
                send(&processes.lock(), Signal::CONT);
            }
        });
        self.thread = Some((sender, thread));
    }

    pub(super) fn add(&self, pid: Pid) {
        self.processes.lock().push(pid);
    }

    /// Forgets a process that has exited.
    pub(super) fn remove(&self, pid: Pid) {
        self.processes.lock().retain(|other| *other != pid);
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            // Ignore the result: if the thread panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }
}

fn send(processes: &[Pid], signal: Signal) {
    for pid in processes {
        // This can fail only for a process that has exited, which the trial reports.
        let _ = kill_process(*pid, signal);
    }
}
