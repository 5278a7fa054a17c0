//! Accepts connections on the ports that the application has requested for itself.

use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::select_all;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    logging::log_limit::warn_limited,
    state::application::ports::{OwnPort, OwnPorts},
};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Another process of the application may still have the port, so the first failures are not reported.
const QUIET_RETRIES: u32 = 8;

/// One shard's handle of those ports.
pub(super) struct OwnListener<'a> {
    ports: &'a OwnPorts,
    changes: watch::Receiver<Vec<OwnPort>>,
    states: Vec<State>,
}

enum State {
    Open { listener: TcpListener, _shared: Arc<std::net::TcpListener> },
    Failed { port: u16, error: io::ErrorKind, retries: u32, retry_at: Instant },
}

impl OwnListener<'_> {
    pub(super) fn new(ports: &OwnPorts) -> OwnListener<'_> {
        let mut changes = ports.subscribe();
        changes.mark_changed();
        OwnListener { ports, changes, states: Vec::new() }
    }

    /// Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            tokio::select! {
                Ok(()) = self.changes.changed() => {
                    self.states = self.changes.borrow_and_update().iter().cloned().map(State::of).collect();
                }
                accepted = accept_any(&mut self.states, self.ports) => return accepted,
            }
        }
    }
}

async fn accept_any(states: &mut [State], ports: &OwnPorts) -> io::Result<(TcpStream, SocketAddr)> {
    match states {
        [] => pending().await,
        [only] => only.accept(ports).await,
        several => {
            // A busy port must not starve the others.
            several.rotate_left(1);
            select_all(several.iter_mut().map(|state| Box::pin(state.accept(ports)))).await.0
        }
    }
}

impl State {
    fn of(OwnPort { binding, listener }: OwnPort) -> State {
        let open = |shared: Arc<std::net::TcpListener>| {
            let listener = shared.try_clone().and_then(TcpListener::from_std).map_err(|error| error.kind())?;
            Ok(State::Open { listener, _shared: shared })
        };
        match listener.and_then(open) {
            Ok(state) => state,
            Err(error) => State::Failed { port: binding.address.port(), error, retries: 0, retry_at: Instant::now() },
        }
    }

    async fn accept(&mut self, ports: &OwnPorts) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            State::Open { listener, .. } => listener.accept().await,
            State::Failed { port, error, retries, retry_at } => loop {
                sleep_until(*retry_at).await;
                (*retries, *retry_at) = (retries.saturating_add(1), Instant::now() + RETRY_INTERVAL);
                if *retries == QUIET_RETRIES {
                    warn_limited!(port = *port, %error, "cannot listen on the application's own port");
                }
                ports.retry();
            },
        }
    }
}
