//! The signals that the supervisor receives. The first SIGINT or SIGTERM starts the node's shutdown, and the second
//! kills the application. If `drain.linger` is set, an initial SIGTERM is not counted: it only starts that period, in
//! which the application keeps serving its clients.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use futures_util::future::select_all;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use super::group;
use crate::{
    runtime::{clock, echo::Echo},
    state::NodeState,
};

/// Passes on the signals with which operators make a server reload, reopen its logs or open its inspector.
pub(super) async fn pass_on() -> io::Result<!> {
    let mut streams = Vec::new();
    for number in [Signal::USR1, Signal::USR2] {
        streams.push((number, signal(SignalKind::from_raw(number.as_raw()))?));
    }
    loop {
        let next = streams.iter_mut().map(|(number, stream)| Box::pin(async { stream.recv().await.map(|()| *number) }));
        select_all(next).await.0.into_iter().for_each(group::signal_commands);
    }
}

/// The node decides about SIGHUP, because it also reloads the configuration.
pub(crate) fn pass_on_hangup() {
    group::signal_commands(Signal::HUP);
}

#[derive(Default)]
pub(super) struct Signals {
    interrupted: AtomicBool,
}

impl Signals {
    /// Completes at the second signal.
    pub(super) async fn until_repeated(&self, node: &NodeState) -> io::Result<()> {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let (mut echo, mut count) = (Echo::default(), 0);
        while count < 2 + u8::from(node.application.lingering().before_stop().is_cancelled()) {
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
