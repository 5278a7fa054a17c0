//! Listen addresses that cover both IP versions.
//!
//! Invariant: unless it is marked as IPv6 only, `[::]` accepts both whatever the system's default, and means `0.0.0.0`
//! on a kernel without IPv6.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use socket2::{Domain, Socket, Type};

use crate::platform;

const BACKLOG: i32 = 4_096;

/// The address to bind for a configured one.
pub(crate) fn bindable(address: SocketAddr) -> SocketAddr {
    if address.ip() == Ipv6Addr::UNSPECIFIED && Socket::new(Domain::IPV6, Type::DGRAM, None).is_err() {
        return (Ipv4Addr::UNSPECIFIED, address.port()).into();
    }
    address
}

/// An address with the options of its listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Binding {
    pub(crate) address: SocketAddr,
    pub(crate) ipv6_only: bool,
    /// Other processes may listen on the same port.
    pub(crate) is_shared: bool,
}

impl From<SocketAddr> for Binding {
    fn from(address: SocketAddr) -> Binding {
        Binding { address, ipv6_only: false, is_shared: false }
    }
}

pub(crate) fn listen(address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
    tokio::net::TcpListener::from_std(bind(address.into())?)
}

/// Returns a non-blocking listener.
pub(crate) fn bind(Binding { address, ipv6_only, is_shared }: Binding) -> io::Result<std::net::TcpListener> {
    let address = if ipv6_only { address } else { bindable(address) };
    let socket = platform::bound_socket(address, |socket| {
        if ipv6_only && address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        if is_shared {
            platform::share_port(socket)?;
        }
        socket.set_nonblocking(true)
    })?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Makes a non-blocking listener from a socket that another process has listened on and passed to this one.
pub(crate) fn adopt(socket: &Socket) -> io::Result<std::net::TcpListener> {
    socket.set_nonblocking(true)?;
    socket.listen(BACKLOG)?;
    Ok(socket.try_clone()?.into())
}

/// Reserves a port on all interfaces by binding it without listening. No other socket can use the port, and connections
/// to it are refused.
pub(crate) fn occupy(port: u16) -> io::Result<Socket> {
    let socket = platform::bound_socket(bindable((Ipv6Addr::UNSPECIFIED, port).into()), |_| Ok(()))?;
    // Clear `SO_REUSEADDR`, because with it Linux would let another socket listen on the port.
    socket.set_reuse_address(false)?;
    Ok(socket)
}

/// The address with an IPv4-mapped IP, as a dual-stack socket reports it, converted to IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
