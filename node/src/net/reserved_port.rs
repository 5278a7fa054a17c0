//! A free loopback port on which a server will listen later.
//!
//! The node listens only after it has opened its store, and an application after a start that can take minutes. Without
//! a reservation, the kernel could meanwhile assign the port to another socket.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use socket2::Socket;

use crate::platform;

#[derive(Debug)]
pub(crate) struct ReservedPort {
    address: SocketAddr,
    /// A socket that holds the port. It is bound but does not listen, so Linux still lets a socket with `SO_REUSEADDR`
    /// listen on the port.
    _reservation: Option<Socket>,
}

impl ReservedPort {
    /// Reserves a loopback port: the kernel assigns it to no other socket until the result is dropped, and only a
    /// server with `SO_REUSEADDR` can listen there. On a system that would refuse such a server too, the port is left
    /// unreserved.
    pub(crate) fn reserve() -> io::Result<ReservedPort> {
        let socket = platform::bound_socket((Ipv4Addr::LOCALHOST, 0).into(), |_| Ok(()))?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(ReservedPort { address, _reservation: TcpListener::bind(address).is_ok().then_some(socket) })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}
