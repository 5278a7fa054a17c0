//! Resolves HOST:PORT for commands that have no async runtime.
//!
//! Invariant: names are resolved as in a running node (`mesh::dns`), never by the C library, for which the container
//! image has no NSS configuration.

use crate::runtime;
use std::{io, net::SocketAddr, time::Duration};

/// Resolves a seed's HOST:PORT to its current addresses. Blocks for at most a few seconds.
///
/// # Errors
/// The name is malformed or has no address, or no name server could be reached.
pub(super) fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    runtime::single_threaded()?.block_on(mesh::dns::resolve_seed(name, Duration::from_secs(3)))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn ip_addresses_and_localhost_resolve_without_dns() {
        assert_eq!(resolve("192.0.2.1:3001").unwrap(), ["192.0.2.1:3001".parse().unwrap()]);
        assert_eq!(resolve("[::1]:3001").unwrap(), ["[::1]:3001".parse().unwrap()]);
        assert_eq!(resolve("localhost:3001").unwrap()[0], "127.0.0.1:3001".parse().unwrap());
        for none in ["localhost", "localhost:", "localhost:99999", ""] {
            assert_eq!(resolve(none).unwrap_err().kind(), ErrorKind::InvalidInput, "{none}");
        }
    }
}
