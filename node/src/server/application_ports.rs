//! Accepts connections on the ports that the application has requested for itself.

use std::{future::pending, io, net::SocketAddr, sync::Arc};

use futures_util::future::select_all;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::{
    logging::log_limit::warn_limited,
    state::application::ports::{ApplicationPort, ApplicationPorts},
};

/// One shard's listeners on the ports at which the node listens in the application's place.
pub(super) struct ApplicationListener {
    changes: watch::Receiver<Vec<ApplicationPort>>,
    open: Vec<Open>,
}

struct Open {
    listener: TcpListener,
    _shared: Arc<std::net::TcpListener>,
}

impl ApplicationListener {
    pub(super) fn new(ports: &ApplicationPorts) -> ApplicationListener {
        let mut changes = ports.subscribe();
        changes.mark_changed();
        ApplicationListener { changes, open: Vec::new() }
    }

    /// Accepts the next connection on any of the application's ports, which may change meanwhile. Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            tokio::select! {
                Ok(()) = self.changes.changed() => {
                    self.open = self.changes.borrow_and_update().iter().filter_map(Open::of).collect();
                }
                accepted = accept_any(&mut self.open) => return accepted,
            }
        }
    }
}

async fn accept_any(open: &mut [Open]) -> io::Result<(TcpStream, SocketAddr)> {
    match open {
        [] => pending().await,
        [only] => only.listener.accept().await,
        several => {
            // Rotate the order of polling, so that a busy port does not starve the others.
            several.rotate_left(1);
            select_all(several.iter().map(|open| Box::pin(open.listener.accept()))).await.0
        }
    }
}

impl Open {
    fn of(ApplicationPort { binding, listener: shared }: &ApplicationPort) -> Option<Open> {
        let listener = shared.try_clone().and_then(TcpListener::from_std).inspect_err(|error| {
            warn_limited!(port = binding.address.port(), %error, "cannot listen on the application's own port");
        });
        Some(Open { listener: listener.ok()?, _shared: shared.clone() })
    }
}
