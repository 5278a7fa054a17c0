//! Finds free loopback ports for the nodes under test.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Result, bail};

/// Ports that were free a moment ago: for clients, admin (TCP) and the mesh (UDP).
pub(crate) fn free_ports() -> Result<(u16, u16, u16)> {
    let tcp = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let udp = |port: u16| UdpSocket::bind(("127.0.0.1", port)).is_ok();
    Ok((free_port(tcp)?, free_port(tcp)?, free_port(udp)?))
}

/// Returns a free port that was not returned before. Ports from 32,768 up are avoided: the system could assign one to
/// an outgoing connection before the node binds it.
fn free_port(is_free: impl Fn(u16) -> bool) -> Result<u16> {
    static GIVEN: AtomicU16 = AtomicU16::new(0);
    const PORTS: std::ops::Range<u16> = 10_000..32_768;
    let first = usize::try_from(std::process::id())? * 101 % PORTS.len();
    for _ in PORTS {
        let next = first + usize::from(GIVEN.fetch_add(1, Ordering::Relaxed));
        let port = PORTS.start + u16::try_from(next % PORTS.len())?;
        if is_free(port) {
            return Ok(port);
        }
    }
    bail!("no port is free")
}
