//! The signals that stop `starling run`. The node starts its shutdown at the first one, and the second one kills the
//! application.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::runtime::{clock, echo::Echo};

#[derive(Default)]
pub(super) struct Signals {
    interrupted: AtomicBool,
}

impl Signals {
    /// Completes at the second signal.
    pub(super) async fn until_repeated(&self) -> io::Result<()> {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let (mut echo, mut count) = (Echo::default(), 0);
        while count < 2 {
            tokio::select! {
                _ = interrupt.recv() => self.interrupted.store(true, Relaxed),
                _ = terminate.recv() => {}
            }
            count += u8::from(echo.is_new(clock::now()));
        }
        Ok(())
    }

    /// The signal that stops a process. After Ctrl-C it is the one that the application would have received.
    pub(super) fn for_application(&self) -> Signal {
        if self.interrupted.load(Relaxed) { Signal::INT } else { Signal::TERM }
    }
}
