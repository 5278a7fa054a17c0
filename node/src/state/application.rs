//! What the client port needs to know about the application of `starling run`, apart from its workers.
//!
//! Invariant: the application's own port stays open between two of its processes, so that requests can wait there.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::watch;

use crate::{net::dual_stack, worker::profile::PeerToken};

#[derive(Default)]
pub(crate) struct Application {
    early_pages: Mutex<Vec<Weak<EarlyPages>>>,
    own_port: watch::Sender<Option<OwnPort>>,
    has_had_worker: AtomicBool,
}

/// An HTTP server of the application that has no Socket.IO server yet, such as that of a setup page.
pub(crate) struct EarlyPages {
    pub(crate) address: SocketAddr,
    pub(crate) token: PeerToken,
}

/// The address that the application has requested, and at which the node listens in its place.
#[derive(Clone)]
pub(crate) struct OwnPort {
    pub(crate) address: SocketAddr,
    pub(crate) listener: Result<Arc<TcpListener>, io::ErrorKind>,
}

impl Application {
    /// The server gets requests for as long as the caller keeps it.
    pub(crate) fn add_early_pages(&self, pages: &Arc<EarlyPages>) {
        let mut all = self.early_pages.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|pages| pages.strong_count() > 0);
        all.push(Arc::downgrade(pages));
    }

    /// The oldest such server, so that one process gets all steps of a setup.
    pub(crate) fn early_pages(&self) -> Option<Arc<EarlyPages>> {
        self.early_pages.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(Weak::upgrade)
    }

    pub(crate) fn note_worker(&self) {
        self.has_had_worker.store(true, Ordering::Relaxed);
    }

    /// Whether any process has announced a worker since the node started.
    pub(crate) fn has_had_worker(&self) -> bool {
        self.has_had_worker.load(Ordering::Relaxed)
    }

    /// Listens at `address` instead of the previous one.
    pub(crate) fn set_own_port(&self, address: Option<SocketAddr>) {
        self.own_port.send_if_modified(|own| {
            let is_new = own.as_ref().map(|own| own.address) != address;
            if is_new {
                *own = address.map(OwnPort::bind);
            }
            is_new
        });
    }

    /// Tries again to listen on a port that was taken.
    pub(crate) fn retry_own_port(&self) {
        self.own_port.send_if_modified(|own| {
            let Some(own) = own.as_mut().filter(|own| own.listener.is_err()) else { return false };
            *own = OwnPort::bind(own.address);
            own.listener.is_ok()
        });
    }

    pub(crate) fn own_port(&self) -> watch::Receiver<Option<OwnPort>> {
        self.own_port.subscribe()
    }
}

impl OwnPort {
    fn bind(address: SocketAddr) -> OwnPort {
        let listener = dual_stack::listen(address).and_then(tokio::net::TcpListener::into_std);
        OwnPort { address, listener: listener.map(Arc::new).map_err(|error| error.kind()) }
    }
}
