//! Listen addresses that cover both IP versions.
//!
//! Invariant: `[::]` accepts IPv4 and IPv6 whatever the system's default, and means `0.0.0.0` on a kernel without IPv6.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use socket2::{Domain, Socket, Type};

use crate::platform;

const BACKLOG: i32 = 1_024;

/// The address to bind for a configured one.
pub(crate) fn bindable(address: SocketAddr) -> SocketAddr {
    if address.ip() == Ipv6Addr::UNSPECIFIED && Socket::new(Domain::IPV6, Type::DGRAM, None).is_err() {
        return (Ipv4Addr::UNSPECIFIED, address.port()).into();
    }
    address
}

pub(crate) fn listen(address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
    let socket = platform::bound_socket(bindable(address), |socket| socket.set_nonblocking(true))?;
    socket.listen(BACKLOG)?;
    tokio::net::TcpListener::from_std(socket.into())
}

/// The address with an IPv4-mapped IP, as a dual-stack socket reports it, converted to IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
