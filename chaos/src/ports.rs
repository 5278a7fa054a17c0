//! Finds free loopback ports for the nodes under test. `xtask` and the process tests of `node` include this file too.
//!
//! Invariant: no other test receives a port, even while its node is stopped. The process reserves blocks of ports by
//! listening on the first port of each, as `tests/support/ports.mjs` does.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

/// The system assigns ports from 32,768 up to outgoing connections.
const PORTS: Range<u16> = 10_000..32_700;
const BLOCK_SIZE: u16 = 100;

/// The blocks of this process.
struct Reserved {
    listeners: Vec<TcpListener>,
    unused: Range<u16>,
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { listeners: Vec::new(), unused: 0..0 });

/// A port that is free for TCP and UDP, and a different one on each call.
pub(crate) fn free_port() -> Result<u16> {
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner).free_port()
}

impl Reserved {
    fn free_port(&mut self) -> Result<u16> {
        let listen = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
        let is_free = |port: &u16| listen(*port).is_some() && UdpSocket::bind(("127.0.0.1", *port)).is_ok();
        loop {
            if let Some(port) = self.unused.find(is_free) {
                return Ok(port);
            }
            let block = PORTS.step_by(BLOCK_SIZE.into()).find_map(|first| Some((first, listen(first)?)));
            let (first, listener) = block.context("no block of ports is free")?;
            self.listeners.push(listener);
            self.unused = first + 1..first + BLOCK_SIZE;
        }
    }
}
