//! Keeps a command that lacks the worker package from listening on its `PORT`, where it would reply to the probe.
//!
//! Invariant: the port is free before the supervisor replies to any request of a worker package.

use std::{
    io,
    net::Ipv6Addr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use socket2::Socket;

use crate::{net::dual_stack, platform};

#[derive(Default)]
pub(super) struct Reservation(Mutex<State>);

#[derive(Default)]
struct State {
    socket: Option<Socket>,
    reason: Option<&'static str>,
    has_ended: bool,
}

impl Reservation {
    /// Records why the command lacks the package, and takes `port` if that is free.
    pub(super) fn hold(&self, reason: &'static str, port: Option<u16>) {
        let mut state = self.state();
        if !state.has_ended {
            state.reason = Some(reason);
            state.socket = state.socket.take().or_else(|| occupy(port?).ok());
        }
    }

    /// Frees the port. With `is_final`, it is never taken again.
    pub(super) fn release(&self, is_final: bool) {
        let mut state = self.state();
        *state = State { has_ended: state.has_ended || is_final, ..State::default() };
    }

    /// Why the command lacks the package, if it does.
    pub(super) fn reason(&self) -> Option<&'static str> {
        self.state().reason
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The socket does not listen, so the kernel refuses connections as it does at a free port.
fn occupy(port: u16) -> io::Result<Socket> {
    let socket = platform::bound_socket(dual_stack::bindable((Ipv6Addr::UNSPECIFIED, port).into()), |_| Ok(()))?;
    // With this option, Linux would let another socket listen on the port.
    socket.set_reuse_address(false)?;
    Ok(socket)
}
