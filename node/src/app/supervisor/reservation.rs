//! Keeps a command that lacks the worker package from listening on its `PORT`, where it would reply to the probe.
//!
//! Invariant: the port is free before the supervisor replies to any request of a worker package.

use parking_lot::Mutex;
use socket2::Socket;

use crate::net::dual_stack::occupy;

#[derive(Default)]
pub(super) struct Reservation(Mutex<State>);

#[derive(Default)]
struct State {
    socket: Option<Socket>,
    reason: Option<String>,
    has_ended: bool,
}

impl Reservation {
    /// Records why the command lacks the package, and takes `port` if that is free.
    pub(super) fn hold(&self, reason: &str, port: Option<u16>) {
        let mut state = self.0.lock();
        if !state.has_ended {
            state.reason = Some(reason.to_owned());
            state.socket = state.socket.take().or_else(|| occupy(port?).ok());
        }
    }

    /// Frees the port. With `is_final`, it is never taken again.
    pub(super) fn release(&self, is_final: bool) {
        let mut state = self.0.lock();
        *state = State { has_ended: state.has_ended || is_final, ..State::default() };
    }

    /// Whether the supervisor has stopped for good binding `PORT` to keep a server without the worker package off it.
    /// It stops, for example, once the application has a worker, has requested that the node listen, or has exited.
    pub(super) fn has_ended(&self) -> bool {
        self.0.lock().has_ended
    }

    /// Why the application's command has not loaded the worker package, if the supervisor has found that.
    pub(super) fn reason(&self) -> Option<String> {
        self.0.lock().reason.clone()
    }
}
