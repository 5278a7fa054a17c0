//! The accept loop of the client port: connection limits, the optional PROXY protocol header and the TLS handshake.
//!
//! Invariants:
//! - Running out of file descriptors pauses the loop but does not end it. The last descriptors are reserved for the
//!   store, the admin port and certificate reloads.
//! - TLS handshakes are limited in duration and in number.
//! - A refused client receives the reason, as long as that is cheap (`REFUSALS_MAX`).

use std::{
    cell::Cell,
    io,
    net::IpAddr,
    os::fd::AsRawFd,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use http::StatusCode;
use socket2::SockRef;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{ClientPort, RETRY_AFTER, remote_addr::Guest, serve};
use crate::{
    metrics::RejectReason,
    server::tls::Tls,
    shard::{Shard, context::Context, tcp::limit_unsent},
    state::admission::{NoPlace, Visitor},
    util::{clock, proxy_protocol},
};

/// The pause after `accept` fails, so that the loop does not spin while file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The most file descriptors reserved for the node itself. Under a low limit, one in `RESERVE_SHARE` is reserved.
const RESERVE_MAX: u64 = 64;
const RESERVE_SHARE: u64 = 8;
/// The most concurrent "out of descriptors" responses per shard. Each one holds a reserved descriptor.
const TOLD_MAX: usize = 2;
/// The minimum interval between warnings about exhausted file descriptors.
const SAY_EVERY: Duration = Duration::from_secs(10);
/// The most concurrent TLS handshakes per shard. Each one holds about 20 KiB.
const HANDSHAKES_MAX: usize = 1_024;
/// The first byte of every TLS handshake (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// The most concurrent refusal responses per shard. Further refused sockets are closed without a response.
const REFUSALS_MAX: usize = 128;
/// How long a refused client has to read the response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of one shard's accept loop.
struct Door {
    port: Arc<ClientPort>,
    handshakes: Cell<usize>,
    refusals: Cell<usize>,
    /// The first file descriptor number that is reserved for the node. The kernel always assigns the lowest free
    /// number.
    reserve: u64,
    /// When the last warning about exhausted file descriptors was logged.
    said: Cell<Option<Instant>>,
}

impl Door {
    fn new(port: Arc<ClientPort>) -> Door {
        let limit = rlimit::Resource::NOFILE.get_soft().unwrap_or(u64::MAX);
        let reserve = limit - (limit / RESERVE_SHARE).min(RESERVE_MAX);
        Door { port, handshakes: Cell::new(0), refusals: Cell::new(0), reserve, said: Cell::new(None) }
    }

    fn say(&self, why: &str, now: Instant) {
        if self.said.get().is_none_or(|said| now.saturating_duration_since(said) >= SAY_EVERY) {
            self.said.set(Some(now));
            tracing::warn!(
                why,
                "file descriptors are running out, so clients are refused; raise the limit of open files"
            );
        }
    }
}

/// A guard that holds one unit of a counter until it is dropped.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    /// Increments `count`, or returns `None` if it has reached `max`.
    fn one_of(max: usize, count: &'a Cell<usize>) -> Option<Counted<'a>> {
        (count.get() < max).then(|| {
            count.set(count.get() + 1);
            Counted(count)
        })
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Accepts connections until the shard stops. This continues during graceful shutdown, because remaining local and
/// forwarded sessions need connections, and new clients must receive the reason for their refusal.
pub(crate) async fn accept(shard: Rc<Shard>, port: Arc<ClientPort>, listener: TcpListener) {
    let door = Rc::new(Door::new(port));
    loop {
        let accepted = tokio::select! {
            () = shard.ending() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((tcp, peer)) => {
                prepare(&tcp, patience(shard.context()));
                welcome(&shard, &door, tcp, peer.ip().to_canonical());
            }
            Err(error) => {
                door.say(&error.to_string(), clock::now());
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn welcome(shard: &Rc<Shard>, door: &Rc<Door>, tcp: TcpStream, peer: IpAddr) {
    let (at, door) = (shard.clone(), door.clone());
    if u64::try_from(tcp.as_raw_fd()).is_ok_and(|descriptor| descriptor >= door.reserve) {
        shard.context().metrics.rejected.of(RejectReason::Descriptors).inc();
        door.say("the remaining descriptors are reserved for the node", clock::now());
        return shard.spawn(async move { refuse(&door, TOLD_MAX, tcp, NoPlace::Descriptors).await });
    }
    let Some((tcp, visitor)) = receive(shard, &door, tcp, peer) else { return };
    if !shard.context().settings().config.server.proxy_protocol {
        return host(&at, &door, tcp, peer, visitor);
    }
    shard.spawn(async move {
        match Box::pin(introduce(&at, &door, tcp, peer)).await {
            Some((tcp, address)) if address == peer => host(&at, &door, tcp, peer, visitor),
            Some((tcp, address)) => {
                // Take a separate permit for the client's address; the first permit was for the load balancer's.
                if let Some((tcp, visitor)) = receive(&at, &door, tcp, address) {
                    host(&at, &door, tcp, address, visitor);
                }
            }
            None => {}
        }
    });
}

/// Acquires a connection permit for a socket, or refuses the socket.
fn receive(shard: &Rc<Shard>, door: &Rc<Door>, tcp: TcpStream, address: IpAddr) -> Option<(TcpStream, Visitor)> {
    match shard.context().permits.receive(address, clock::now()) {
        Ok(visitor) => Some((tcp, visitor)),
        Err(why) => {
            shard.context().metrics.rejected.of(why.reason()).inc();
            let door = door.clone();
            shard.spawn(async move { refuse(&door, REFUSALS_MAX, tcp, why).await });
            None
        }
    }
}

/// Reads the PROXY protocol header and returns the client's address. `None` if the connection was closed or refused.
async fn introduce(shard: &Shard, door: &Door, mut tcp: TcpStream, peer: IpAddr) -> Option<(TcpStream, IpAddr)> {
    let settings = shard.context().settings().clone();
    let trusted = settings.config.server.trusted_proxies.contains(peer);
    let why = match proxy_protocol::hear(&mut tcp, peer, trusted, settings.config.limits.header_timeout).await {
        Ok(address) => return Some((tcp, address)),
        // A load balancer's TCP health check.
        Err(proxy_protocol::Refused::Gone) => return None,
        Err(why) => why,
    };
    shard.context().metrics.rejected.of(RejectReason::ProxyProtocol).inc();
    tracing::debug!(%why, "a connection was refused");
    if door.port.tls.is_none() {
        tell(door, tcp, (400, &format!("{why}\n"))).await;
    }
    None
}

/// Serves HTTP on a socket until it closes or is upgraded to a WebSocket.
fn host(shard: &Rc<Shard>, door: &Rc<Door>, tcp: TcpStream, address: IpAddr, visitor: Visitor) {
    let (at, door) = (shard.clone(), door.clone());
    if door.port.tls.is_none() {
        return shard.spawn(async move {
            let waited = first_bytes(&at, &tcp).await;
            Box::pin(serve(at, &door.port, tcp, Guest { address, secure: false }, waited)).await;
            drop(visitor);
        });
    }
    shard.spawn(async move {
        let Some(tls) = &door.port.tls else { return };
        if let Some(stream) = shake_hands(&at, &door, tls, tcp).await {
            serve(at.clone(), &door.port, stream, Guest { address, secure: true }, Duration::ZERO).await;
        }
        drop(visitor);
    });
}

/// Waits briefly for the first bytes of a request and returns the time waited. HTTP state takes many times the memory
/// of a WebSocket, and the allocator retains its peak, so that state is only created once the request can be handled at
/// once.
async fn first_bytes(shard: &Shard, tcp: &TcpStream) -> Duration {
    let (patience, begin) = (shard.context().settings().config.limits.header_timeout / 10, clock::now());
    let _ = timeout(patience, tcp.readable()).await;
    clock::now().saturating_duration_since(begin).min(patience)
}

/// The TCP user timeout for client sockets. It is never shorter than the heartbeat timeout.
fn patience(context: &Context) -> Duration {
    let settings = context.settings();
    settings.config.limits.lag_timeout.max(settings.config.socketio.ping_timeout)
}

/// Sets the options of a client socket, ignoring failures. The kernel closes the connection if the client accepts no
/// data for `user_timeout`, whether of an HTTP response or of a WebSocket.
fn prepare(tcp: &TcpStream, patience: Duration) {
    let _ = tcp.set_nodelay(true);
    limit_unsent(tcp);
    let _ = SockRef::from(tcp).set_tcp_user_timeout(Some(patience));
}

/// Performs the TLS handshake. `None` if it fails, times out or exceeds the concurrency limit.
async fn shake_hands(shard: &Shard, door: &Door, tls: &Tls, tcp: TcpStream) -> Option<TlsStream<TcpStream>> {
    let reject = || shard.context().metrics.rejected.of(RejectReason::Tls).inc();
    let Some(_counted) = Counted::one_of(HANDSHAKES_MAX, &door.handshakes) else {
        reject();
        return None;
    };
    let patience = shard.context().settings().config.limits.tls_timeout;
    let shaken = timeout(patience, async {
        let mut first = [0];
        if tcp.peek(&mut first).await? == 1 && first[0] != TLS_HANDSHAKE {
            return Ok(Err(tcp));
        }
        TlsAcceptor::from(tls.config().clone()).accept(tcp).await.map(Ok)
    });
    let shaken: Result<io::Result<_>, _> = shaken.await;
    match shaken {
        Ok(Ok(Ok(stream))) => return Some(stream),
        Ok(Ok(Err(tcp))) => {
            tell(door, tcp, (400, "this port speaks TLS: use https:// or wss://\n")).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake timed out"),
    }
    reject();
    None
}

/// Refuses a connection. The reason is sent unless `max` refusals are in progress or the port uses TLS, where a
/// response would cost a handshake.
async fn refuse(door: &Door, max: usize, tcp: TcpStream, why: NoPlace) {
    if door.port.tls.is_none() && door.refusals.get() < max {
        tell(door, tcp, why.answer()).await;
    }
}

/// Writes an HTTP error response without waiting for the request, then closes the connection.
async fn tell(door: &Door, mut tcp: TcpStream, (status, why): (u16, &str)) {
    let Some(_counted) = Counted::one_of(REFUSALS_MAX, &door.refusals) else { return };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Retry-After: {RETRY_AFTER}\r\nConnection: close\r\n\r\n{why}",
        why.len()
    );
    let told = timeout(REFUSAL_TIMEOUT, async {
        tcp.write_all(answer.as_bytes()).await?;
        tcp.shutdown().await?;
        // Closing with unread input would reset the connection and could discard the response.
        let mut unread = [0; 1_024];
        while tokio::io::AsyncReadExt::read(&mut tcp, &mut unread).await? > 0 {}
        io::Result::Ok(())
    });
    // Best effort: a client that does not read in time misses the response.
    let _ = told.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_gives_up_on_a_client_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let patience = Duration::from_secs(60);
        prepare(&client, patience);
        assert_eq!(SockRef::from(&client).tcp_user_timeout().unwrap(), Some(patience));
    }
}
