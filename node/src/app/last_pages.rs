//! Closes the client port in a shutdown under `starling start`, when the application serves no more pages.
//!
//! The timing matters because a proxy retries a refused request elsewhere, but shows an error page for a request that
//! was accepted and got no response.
//!
//! Invariants:
//! - The port stays open while a process that handles its stop signal still listens, as the port of a stock server does.
//! - The port closes before a process without such a signal handler gets its signal, so that its responses can finish.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{platform, shard::context::Context, worker::profile::Profile};

/// How often to check whether the application's HTTP server still listens. It is short, because a request that arrives
/// between that server's close and the next check gets no response.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Closes the client port once `sessions_ended` is cancelled and no process of the application listens for HTTP
/// requests.
pub(super) async fn close_port(context: Arc<Context>, sessions_ended: CancellationToken) {
    sessions_ended.cancelled().await;
    while page_servers(&context).any(is_listening) {
        sleep(CHECK_INTERVAL).await;
    }
    context.shutdown.port_closed().cancel();
}

/// The private HTTP addresses of the application's processes that may keep serving requests after their stop signal.
fn page_servers(context: &Context) -> impl Iterator<Item = SocketAddr> {
    let mut links = context.workers.links();
    links.retain(|link| link.serves_pages() && link.read_profile(Profile::serves_after_signal) == Some(true));
    let without_worker = context.application.early_pages().map(|pages| pages.address());
    links.into_iter().filter_map(|link| link.http_address()).chain(without_worker)
}

/// Whether a server listens at an address. This tries to bind the address, because a test connection would be visible
/// to the server.
fn is_listening(address: SocketAddr) -> bool {
    platform::bound_socket(address, |_| Ok(())).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_closed_server_does_not_listen_although_it_has_connections() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let _ends = (TcpStream::connect(address).unwrap(), server.accept().unwrap());
        assert!(is_listening(address));
        drop(server);
        assert!(!is_listening(address));
    }
}
