//! The signals that stop `starling run`. The node starts its shutdown at the first one, and the second one kills the
//! application.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::Instant,
};

/// Launchers such as npm pass on a Ctrl-C that has also arrived directly. Signals that close together count as one.
const ECHO: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Signals {
    interrupted: AtomicBool,
}

impl Signals {
    /// Completes at the second signal.
    pub(super) async fn until_repeated(&self) -> io::Result<()> {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let mut first = None;
        loop {
            tokio::select! {
                _ = interrupt.recv() => self.interrupted.store(true, Relaxed),
                _ = terminate.recv() => {}
            }
            if first.get_or_insert_with(Instant::now).elapsed() >= ECHO {
                return Ok(());
            }
        }
    }

    /// The signal that stops a process. After Ctrl-C it is the one that the application would have received.
    pub(super) fn for_application(&self) -> Signal {
        if self.interrupted.load(Relaxed) { Signal::INT } else { Signal::TERM }
    }
}
