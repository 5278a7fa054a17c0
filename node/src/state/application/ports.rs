//! The addresses at which the node listens in the application's place.
//!
//! Invariant: they stay open between two processes of the application, so that requests can wait there.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

use crate::net::dual_stack::{self, Binding};

const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct OwnPorts(watch::Sender<Vec<OwnPort>>);

/// One such address. A shard keeps its copy of `listener` for as long as it accepts there.
#[derive(Clone)]
pub(crate) struct OwnPort {
    pub(crate) binding: Binding,
    pub(crate) listener: Result<Arc<TcpListener>, io::ErrorKind>,
}

impl OwnPorts {
    /// Listens at `address` instead of all others. If that fails, the shards call [`OwnPorts::retry`].
    pub(crate) fn replace(&self, address: Option<SocketAddr>) {
        if self.addresses() != address.as_slice() {
            self.0.send_replace(address.map(|address| OwnPort::bind(address.into())).into_iter().collect());
        }
    }

    /// Also listens at `binding`, unless the node does so already.
    pub(crate) fn add(&self, binding: Binding) -> io::Result<()> {
        if self.0.borrow().iter().all(|own| own.binding != binding) {
            let listener = Ok(Arc::new(dual_stack::bind(binding)?));
            self.0.send_modify(|all| all.push(OwnPort { binding, listener }));
        }
        Ok(())
    }

    /// Closes the addresses that match, and completes when they are free.
    pub(crate) async fn close(&self, matches: impl Fn(&Binding) -> bool) {
        let mut closed = Vec::new();
        self.0.send_if_modified(|all| {
            closed.extend(all.extract_if(.., |own| matches(&own.binding)));
            !closed.is_empty()
        });
        while closed.iter().flat_map(|own| &own.listener).any(|listener| Arc::strong_count(listener) > 1) {
            sleep(CLOSE_POLL_INTERVAL).await;
        }
    }

    /// Tries again to listen on a port that was taken.
    pub(crate) fn retry(&self) {
        self.0.send_if_modified(|all| {
            let Some(own) = all.iter_mut().find(|own| own.listener.is_err()) else { return false };
            *own = OwnPort::bind(own.binding);
            own.listener.is_ok()
        });
    }

    /// The addresses, oldest first.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.0.borrow().iter().map(|own| own.binding.address).collect()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<OwnPort>> {
        self.0.subscribe()
    }
}

impl OwnPort {
    fn bind(binding: Binding) -> OwnPort {
        OwnPort { binding, listener: dual_stack::bind(binding).map(Arc::new).map_err(|error| error.kind()) }
    }
}
