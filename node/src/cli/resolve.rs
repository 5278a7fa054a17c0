//! Addresses of HOST:PORT, for commands that have no runtime of their own.
//!
//! Invariant: names are looked up as a running node does it (`mesh::dns`), never by the C library: in an image that holds one
//! static binary there is none to ask.

use crate::util::runtime;
use std::{io, net::SocketAddr};

/// The addresses that HOST:PORT has now. Blocks for a few seconds at most.
///
/// # Errors
/// It is none, has none, or nobody who knows could be asked.
pub(super) fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    runtime::single_threaded()?.block_on(mesh::dns::resolve(name))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn an_address_is_its_own_and_localhost_is_known_to_everybody() {
        assert_eq!(resolve("192.0.2.1:3001").unwrap(), ["192.0.2.1:3001".parse().unwrap()]);
        assert_eq!(resolve("[::1]:3001").unwrap(), ["[::1]:3001".parse().unwrap()]);
        assert_eq!(resolve("localhost:3001").unwrap()[0], "127.0.0.1:3001".parse().unwrap());
        for none in ["localhost", "localhost:", "localhost:99999", ""] {
            assert_eq!(resolve(none).unwrap_err().kind(), ErrorKind::InvalidInput, "{none}");
        }
    }
}
