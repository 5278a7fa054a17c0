//! Detects at once that the process of another node has ended.
//!
//! QUIC runs inside a process, so a killed node only falls silent. Its kernel does close its TCP connections. This node
//! therefore keeps one idle connection to each peer with which it shares carried links.
//!
//! Invariant: only a port that has accepted a connection and refuses the next one counts as an exit. Behind a firewall,
//! the timeouts for silence apply instead.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a port was unreachable.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// A connection is renewed after this time, because the network may have dropped it without notice.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
/// The pause after a connection that ended at once. It doubles, for a proxy that accepts and closes each connection.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BRIEF_CONNECTION: Duration = Duration::from_secs(1);
/// The time for the last QUIC packets of a peer, which the end of its TCP connection can overtake.
const LAST_PACKETS: Duration = Duration::from_millis(20);

/// The peers that are being watched, by the address of a TCP port of theirs.
#[derive(Default)]
pub(crate) struct Exits {
    watches: Mutex<BTreeMap<SocketAddr, Weak<Watch>>>,
    tasks: TaskTracker,
}

struct Watch {
    exited: CancellationToken,
    _stop_task: DropGuard,
}

impl Exits {
    /// Completes when the process that listens at `address` has ended. All waits for one address share a connection.
    pub(crate) fn of(&self, address: SocketAddr) -> impl Future<Output = ()> + Send + use<> {
        let mut watches = self.watches.lock();
        watches.retain(|_, watch| watch.upgrade().is_some_and(|watch| !watch.exited.is_cancelled()));
        let watch = watches.get(&address).and_then(Weak::upgrade).unwrap_or_else(|| self.start(address));
        watches.insert(address, Arc::downgrade(&watch));
        async move { watch.exited.cancelled().await }
    }

    fn start(&self, address: SocketAddr) -> Arc<Watch> {
        let (exited, stop) = (CancellationToken::new(), CancellationToken::new());
        let watch = Watch { exited: exited.clone(), _stop_task: stop.clone().drop_guard() };
        self.tasks.spawn(stop.run_until_cancelled_owned(async move {
            until_refused(address).await;
            sleep(LAST_PACKETS).await;
            exited.cancel();
        }));
        Arc::new(watch)
    }
}

async fn until_refused(address: SocketAddr) {
    let (mut was_open, mut backoff) = (false, BACKOFF_MIN);
    loop {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        match connected.map(|result| result.map_err(|error| error.kind())) {
            Ok(Ok(mut connection)) => {
                was_open = true;
                if timeout(BRIEF_CONNECTION, connection.read_u8()).await.is_ok() {
                    sleep(backoff).await;
                    backoff = RETRY_AFTER.min(2 * backoff);
                } else {
                    backoff = BACKOFF_MIN;
                    let _ = timeout(CONNECTION_MAX, connection.read_u8()).await;
                }
            }
            // A listener that closes resets the connections that it has not accepted yet.
            Ok(Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset)) if was_open => return,
            Ok(Err(_)) | Err(_) => {
                was_open = false;
                sleep(RETRY_AFTER).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_closed_connection_is_an_exit_only_if_the_port_has_closed_too() {
        let (listener, exits) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Exits::default());
        let address = listener.local_addr().unwrap();
        let (mut first, second) = (pin!(exits.of(address)), exits.of(address));
        drop(listener.accept().await.unwrap());
        let connection = listener.accept().await.unwrap();
        assert!(timeout(5 * LAST_PACKETS, &mut first).await.is_err());
        assert_eq!(exits.tasks.len(), 1);
        drop((listener, connection));
        timeout(Duration::from_secs(20), async { tokio::join!(first, second) }).await.unwrap();
        assert!(timeout(5 * LAST_PACKETS, exits.of(address)).await.is_err(), "this watch has never seen the port open");
    }
}
