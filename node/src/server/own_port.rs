//! Accepts connections on the port that the application of `starling run` has requested for itself.

use std::{future::pending, io, net::SocketAddr, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    logging::log_limit::warn_limited,
    state::application::{Application, OwnPort},
};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Another process of the application may still have the port, so the first failures are not reported.
const QUIET_RETRIES: u32 = 8;

/// One shard's handle of that port.
pub(super) struct OwnListener<'a> {
    application: &'a Application,
    port: watch::Receiver<Option<OwnPort>>,
    state: State,
}

enum State {
    Closed,
    Open(TcpListener),
    Failed { port: u16, error: io::ErrorKind, retries: u32, retry_at: Instant },
}

impl OwnListener<'_> {
    pub(super) fn new(application: &Application) -> OwnListener<'_> {
        let mut port = application.own_port();
        port.mark_changed();
        OwnListener { application, port, state: State::Closed }
    }

    /// Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            tokio::select! {
                Ok(()) = self.port.changed() => {
                    self.state = self.port.borrow_and_update().clone().map_or(State::Closed, State::of);
                }
                accepted = self.state.accept(self.application) => return accepted,
            }
        }
    }
}

impl State {
    fn of(OwnPort { address, listener }: OwnPort) -> State {
        match listener.and_then(|shared| shared.try_clone().and_then(TcpListener::from_std).map_err(|it| it.kind())) {
            Ok(listener) => State::Open(listener),
            Err(error) => State::Failed { port: address.port(), error, retries: 0, retry_at: Instant::now() },
        }
    }

    async fn accept(&mut self, application: &Application) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            State::Closed => pending().await,
            State::Open(listener) => listener.accept().await,
            State::Failed { port, error, retries, retry_at } => loop {
                sleep_until(*retry_at).await;
                (*retries, *retry_at) = (retries.saturating_add(1), Instant::now() + RETRY_INTERVAL);
                if *retries == QUIET_RETRIES {
                    warn_limited!(port = *port, %error, "cannot listen on the application's own port");
                }
                application.retry_own_port();
            },
        }
    }
}
