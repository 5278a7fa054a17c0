//! The loopback port that the supervisor assigns to a run of the application's command, and to which the node forwards
//! HTTP requests.
//!
//! The port is reserved, because the application listens there only after its start, which can take minutes. The kernel
//! could meanwhile assign it to another socket, which a Python application would mistake for one of its own workers.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use socket2::Socket;

use crate::platform;

pub(super) struct PrivatePort {
    address: SocketAddr,
    /// A socket that holds the port. It is bound but does not listen, so Linux still lets a socket with `SO_REUSEADDR`
    /// listen on the port.
    _reservation: Option<Socket>,
}

impl PrivatePort {
    /// Reserves a loopback port: the kernel assigns it to no other socket until the result is dropped, and only a
    /// server with `SO_REUSEADDR` can listen there. On a system that would refuse such a server too, the port is left
    /// unreserved.
    pub(super) fn reserve() -> io::Result<PrivatePort> {
        let socket = platform::bound_socket((Ipv4Addr::LOCALHOST, 0).into(), |_| Ok(()))?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(PrivatePort { address, _reservation: TcpListener::bind(address).is_ok().then_some(socket) })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}
