//! The addresses at which the node listens in the application's place.
//!
//! Invariant: they stay open between two processes of the application, so that requests can wait there.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr, TcpListener},
    sync::{Arc, Weak},
    time::Duration,
};

use socket2::Socket;
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use crate::net::dual_stack::{self, Binding};

const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct ApplicationPorts {
    open: watch::Sender<Vec<ApplicationPort>>,
    /// Locked while the shards may still listen at an address that has left `open`.
    closing: Mutex<()>,
    /// A port that the node holds without listening, until the application chooses the interfaces to listen on.
    reserved: parking_lot::Mutex<Option<(u16, Socket)>>,
    /// Listening sockets that the application's processes have passed to the node, so that it can take over their
    /// queued connections.
    offered: parking_lot::Mutex<Vec<Weak<Socket>>>,
}

/// An address at which the node listens for the application. A shard keeps its copy of `listener` for as long as it
/// accepts there.
#[derive(Clone)]
pub(crate) struct ApplicationPort {
    pub(crate) binding: Binding,
    pub(crate) listener: Arc<TcpListener>,
}

impl ApplicationPorts {
    /// Stops listening on all of the application's addresses, without waiting for the shards to close their listeners.
    pub(crate) fn clear(&self) {
        self.open.send_if_modified(|all| !std::mem::take(all).is_empty());
    }

    /// Holds a port without listening there, until `add` or `close` is called for it. If the port is in use, nothing is
    /// reserved, and the application reports the error.
    pub(crate) fn reserve(&self, port: u16) {
        *self.reserved.lock() = dual_stack::occupy(port).ok().map(|socket| (port, socket));
    }

    pub(crate) fn reserved_port(&self) -> Option<u16> {
        self.reserved.lock().as_ref().map(|(port, _)| *port)
    }

    /// Makes [`ApplicationPorts::add`] reuse this listening socket instead of binding its port anew, until the caller
    /// drops the socket.
    pub(crate) fn offer(&self, socket: &Arc<Socket>) {
        let mut offered = self.offered.lock();
        offered.retain(|earlier| earlier.strong_count() > 0);
        offered.push(Arc::downgrade(socket));
    }

    fn offered_at(&self, port: u16) -> Option<Arc<Socket>> {
        let port_of = |socket: &Socket| Some(socket.local_addr().ok()?.as_socket()?.port());
        self.offered.lock().iter().filter_map(Weak::upgrade).find(|socket| port_of(socket) == Some(port))
    }

    /// Starts listening at `binding`, unless the node already does. Unless `may_share` is set, the port is bound
    /// exclusively.
    pub(crate) fn add(&self, binding: Binding, may_share: bool) -> io::Result<()> {
        self.reserved.lock().take_if(|(port, _)| *port == binding.address.port());
        if self.open.borrow().iter().all(|own| own.binding != binding) {
            let listener = Arc::new(match self.offered_at(binding.address.port()) {
                Some(socket) if may_share || !binding.is_shared => dual_stack::adopt(&socket)?,
                Some(_) | None => dual_stack::bind(Binding { is_shared: binding.is_shared && may_share, ..binding })?,
            });
            self.open.send_modify(|all| all.push(ApplicationPort { binding, listener }));
        }
        Ok(())
    }

    /// Closes the addresses that match, and completes when they and those of earlier calls are free.
    pub(crate) async fn close(&self, matches: impl Fn(&Binding) -> bool) {
        self.reserved.lock().take_if(|(port, _)| matches(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, *port)).into()));
        let mut closed = Vec::new();
        self.open.send_if_modified(|all| {
            closed.extend(all.extract_if(.., |own| matches(&own.binding)));
            !closed.is_empty()
        });
        // The wait follows the choice, or `matches` could be outdated and close a newer address.
        let _closing = self.closing.lock().await;
        while closed.iter().any(|own| Arc::strong_count(&own.listener) > 1) {
            sleep(CLOSE_POLL_INTERVAL).await;
        }
        // This closes the sockets, and must precede the release of the lock.
        drop(closed);
    }

    /// Whether the node listens on this port or has reserved it. If the node is closing ports, this completes when
    /// they are free, so that a process can bind the port after `false`.
    pub(crate) async fn holds(&self, port: u16) -> bool {
        let _closing = self.closing.lock().await;
        self.numbers().contains(&port)
    }

    /// The addresses, oldest first.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.open.borrow().iter().map(|own| own.binding.address).collect()
    }

    /// The port numbers on which the node listens for the application, and the reserved port if there is one.
    pub(crate) fn numbers(&self) -> Vec<u16> {
        self.addresses().iter().map(SocketAddr::port).chain(self.reserved_port()).collect()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<ApplicationPort>> {
        self.open.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_second_close_waits_until_the_first_has_freed_the_port() {
        let ports = ApplicationPorts::default();
        ports.add(SocketAddr::from(([127, 0, 0, 1], 0)).into(), true).unwrap();
        let at_shard = ports.subscribe().borrow().clone();
        let (mut first, mut second) = (pin!(ports.close(|_| true)), pin!(ports.close(|_| true)));
        assert_eq!((first.as_mut().now_or_never(), second.as_mut().now_or_never()), (None, None));
        drop(at_shard);
        tokio::join!(first, second);
    }

    #[tokio::test]
    async fn a_closing_port_is_reported_as_free_only_when_it_can_be_bound() {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let ports = ApplicationPorts::default();
        ports.add(address.into(), true).unwrap();
        let at_shard = ports.subscribe().borrow().clone();
        let (mut close, mut holds) = (pin!(ports.close(|_| true)), pin!(ports.holds(address.port())));
        assert_eq!((close.as_mut().now_or_never(), holds.as_mut().now_or_never()), (None, None));
        drop(at_shard);
        let ((), is_held) = tokio::join!(close, holds);
        assert!(!is_held);
        TcpListener::bind(address).unwrap();
    }
}
