//! The port that the supervisor assigns to an execution, and to which the node forwards pages.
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
    /// Is bound but does not listen, so Linux lets a socket with `SO_REUSEADDR` listen beside it.
    _reservation: Option<Socket>,
}

impl PrivatePort {
    /// A port on loopback that the kernel assigns to no other socket until this value is dropped. Only a server with
    /// `SO_REUSEADDR` can listen there. On a system that would refuse that server too, the port is merely free.
    pub(super) fn reserve() -> io::Result<PrivatePort> {
        let socket = platform::bound_socket((Ipv4Addr::LOCALHOST, 0).into(), |_| Ok(()))?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(PrivatePort { address, _reservation: TcpListener::bind(address).is_ok().then_some(socket) })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}
