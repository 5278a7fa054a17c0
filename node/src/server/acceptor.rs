//! The accept loop of the client port: connection limits, the optional PROXY protocol header and the TLS handshake.
//!
//! Invariants:
//! - Running out of file descriptors pauses the loop but does not end it. The last descriptors are reserved for the
//!   store, the admin port and certificate reloads.
//! - TLS handshakes are limited in duration and in number.
//! - A refused client receives the reason, as long as that is cheap (`REFUSALS_MAX`).

use std::{
    cell::{Cell, LazyCell},
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use http::StatusCode;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::server::TlsStream;

use super::{
    ClientPort, RETRY_AFTER,
    application_ports::ApplicationListener,
    connection::{Site, serve},
    refusals::note_limit,
    remote_addr::{Ends, RemoteAddr},
    reserve::{Reserve, Verdict},
    tls::Tls,
    upstream::{Upstream, suit_pages},
};
use crate::{
    config::NodeConfig,
    metrics::RejectReason,
    net::proxy_protocol,
    platform,
    runtime::clock,
    shard::{Shard, context::Context, transport::tcp::limit_unsent},
    state::admission::{AdmissionError, HttpPermit},
};

/// The pause after `accept` fails, so that the loop does not spin while file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The minimum interval between warnings about exhausted file descriptors.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// The most concurrent TLS handshakes per shard. Each one holds about 20 KiB.
const HANDSHAKES_MAX: usize = 1_024;
/// The most concurrent refusal responses per shard. Further refused sockets are closed without a response.
const REFUSALS_MAX: usize = 128;
/// How long a refused client has to read the response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

struct Acceptor {
    port: Arc<ClientPort>,
    /// Whether this is the application's own port.
    is_own: bool,
    /// Whether TLS and the PROXY protocol apply, if they are configured. They do at the port that is meant for visitors.
    is_main: bool,
    upstream: Option<Upstream>,
    handshakes: Semaphore,
    refusals: Semaphore,
    reserve: Reserve,
    /// When the last warning about exhausted file descriptors was logged.
    last_warning: Cell<Option<Instant>>,
}

impl Acceptor {
    fn new(port: Arc<ClientPort>, is_own: bool, context: &Context) -> Acceptor {
        let reserve = Reserve::of(platform::open_file_limit().unwrap_or(u64::MAX));
        let upstream = Upstream::new(port.upstream.as_ref(), &context.settings().config, reserve);
        let (handshakes, refusals) = (Semaphore::new(HANDSHAKES_MAX), Semaphore::new(REFUSALS_MAX));
        let is_main = is_own != context.settings().config.has_public_client_port();
        Acceptor { port, is_own, is_main, upstream, handshakes, refusals, reserve, last_warning: Cell::new(None) }
    }

    fn site(&self) -> Site<'_> {
        Site { assets: &self.port.assets, grants: &self.port.grants, upstream: self.upstream.as_ref() }
    }

    fn configured_tls(&self) -> Option<&Tls> {
        self.port.tls.as_ref().filter(|_| self.is_main)
    }

    /// `server.tls` takes precedence over the application's own certificate.
    fn tls(&self, shard: &Shard, tcp: &TcpStream) -> Option<Tls> {
        let own = || shard.context().application.certificates().for_connection(tcp);
        self.configured_tls().cloned().or_else(|| own().as_ref().map(Tls::of_application))
    }

    /// Returns the connection unless another shard has taken it. One that uses the reserve must not wait for that.
    fn place(&self, shard: &Shard, tcp: TcpStream, peer: SocketAddr) -> io::Result<Option<TcpStream>> {
        let is_served = self.reserve.verdict(tcp.as_raw_fd().unsigned_abs().into()) == Verdict::Serve;
        if is_served && shard.context().shutdown.is_accepting() {
            return self.port.packing[usize::from(self.is_own)].place(shard.number(), tcp, peer);
        }
        Ok(Some(tcp))
    }

    fn warn_exhausted(&self, why: &str, now: Instant) {
        if self.last_warning.get().is_none_or(|last| now.saturating_duration_since(last) >= WARN_INTERVAL) {
            self.last_warning.set(Some(now));
            tracing::warn!(
                why,
                "file descriptors are running out, so clients are refused; raise the limit of open files"
            );
        }
    }
}

/// Accepts connections until the shard stops. This continues during graceful shutdown, because remaining local and
/// forwarded sessions need connections, and new clients must receive the reason for their refusal. Only
/// `starling start` closes the port earlier.
pub(crate) async fn accept(shard: Rc<Shard>, port: Arc<ClientPort>, listener: TcpListener) {
    let new = |is_own| Rc::new(Acceptor::new(port.clone(), is_own, shard.context()));
    let (for_clients, for_own) = (new(false), LazyCell::new(|| new(true)));
    let mut closed = pin!(shard.context().shutdown.port_closed().cancelled());
    let mut own = ApplicationListener::new(shard.context().application.ports());
    loop {
        let (accepted, acceptor) = tokio::select! {
            () = shard.ending() => return,
            () = &mut closed => return shard.context().application.ports().clear(),
            accepted = listener.accept() => (accepted, &for_clients),
            accepted = own.accept() => (accepted, &*for_own),
            passed = port.packing[0].accept(shard.number()) => (passed, &for_clients),
            passed = port.packing[1].accept(shard.number()) => (passed, &*for_own),
        };
        match accepted.and_then(|(tcp, peer)| Ok((acceptor.place(&shard, tcp, peer)?, peer))) {
            Ok((None, _)) => {}
            Ok((Some(tcp), peer)) => {
                set_socket_options(&tcp, user_timeout(shard.context()));
                if acceptor.upstream.is_some() {
                    suit_pages(&tcp, user_timeout(shard.context()));
                }
                let is_scarce = acceptor.reserve.is_near(tcp.as_raw_fd().unsigned_abs().into());
                handle_accepted(&shard, acceptor, tcp, peer.ip().to_canonical());
                let is_exhausted = shard.context().is_memory_exhausted();
                if is_exhausted {
                    shard.context().free_memory(clock::now());
                }
                if is_scarce || is_exhausted {
                    // Yield, so that the connections just chosen for closing release their resources before a burst of
                    // new ones takes the rest.
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                acceptor.warn_exhausted(&error.to_string(), clock::now());
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn handle_accepted(shard: &Rc<Shard>, acceptor: &Rc<Acceptor>, tcp: TcpStream, peer: IpAddr) {
    let (at, acceptor) = (shard.clone(), acceptor.clone());
    let descriptor = tcp.as_raw_fd().unsigned_abs().into();
    if acceptor.reserve.is_near(descriptor) {
        shard.context().free_descriptors(clock::now());
    }
    let verdict = acceptor.reserve.verdict(descriptor);
    if verdict != Verdict::Serve {
        note_limit(shard.context(), peer, RejectReason::Descriptors);
        acceptor.warn_exhausted("the remaining descriptors are reserved for the node", clock::now());
        if verdict == Verdict::Refuse {
            refuse(shard, acceptor, tcp, AdmissionError::Descriptors);
        }
        return;
    }
    let Some((tcp, permit)) = acquire_permit(shard, &acceptor, tcp, peer) else { return };
    if !acceptor.is_main || !shard.context().settings().config.server.proxy_protocol {
        return serve_connection(&at, &acceptor, tcp, peer, permit);
    }
    shard.spawn(async move {
        match Box::pin(read_proxy_header(&at, &acceptor, tcp, peer)).await {
            Some((tcp, address)) if address == peer => serve_connection(&at, &acceptor, tcp, peer, permit),
            Some((tcp, address)) => {
                // Take a separate permit for the client's address; the first permit was for the load balancer's.
                if let Some((tcp, permit)) = acquire_permit(&at, &acceptor, tcp, address) {
                    serve_connection(&at, &acceptor, tcp, address, permit);
                }
            }
            None => {}
        }
    });
}

/// Acquires a connection permit for a socket, or refuses the socket.
fn acquire_permit(
    shard: &Rc<Shard>,
    acceptor: &Rc<Acceptor>,
    tcp: TcpStream,
    address: IpAddr,
) -> Option<(TcpStream, HttpPermit)> {
    match shard.context().permits.admit_socket(address, clock::now()) {
        Ok(permit) => Some((tcp, permit)),
        Err(why) => {
            note_limit(shard.context(), address, why.reason());
            refuse(shard, acceptor.clone(), tcp, why);
            None
        }
    }
}

/// Reads the PROXY protocol header and returns the client's address. `None` if the connection was closed or refused.
async fn read_proxy_header(
    shard: &Shard,
    acceptor: &Acceptor,
    mut tcp: TcpStream,
    peer: IpAddr,
) -> Option<(TcpStream, IpAddr)> {
    let settings = shard.context().settings().clone();
    let trusted = settings.config.server.trusted_proxies.contains(peer);
    let time_limit = settings.config.limits.header_timeout;
    let why = match proxy_protocol::read_client_address(&mut tcp, peer, trusted, time_limit).await {
        Ok(address) => return Some((tcp, address)),
        // A connection that closes without data is a load balancer's TCP health check, not a rejection.
        Err(proxy_protocol::ProxyError::Closed) => return None,
        Err(why) => why,
    };
    note_limit(shard.context(), peer, RejectReason::ProxyProtocol);
    tracing::debug!(%why, "a connection was refused");
    if acceptor.tls(shard, &tcp).is_none() {
        send_refusal(acceptor, tcp, (400, &format!("{why}\n"))).await;
    }
    None
}

/// Serves HTTP on a socket until it closes or is upgraded to a WebSocket.
fn serve_connection(shard: &Rc<Shard>, acceptor: &Rc<Acceptor>, tcp: TcpStream, address: IpAddr, permit: HttpPermit) {
    let (at, acceptor) = (shard.clone(), acceptor.clone());
    let Some(tls) = acceptor.tls(shard, &tcp) else {
        return shard.spawn(async move {
            let served = async {
                let waited = wait_for_request(&at, &tcp).await;
                let ends = ends_of(&tcp, acceptor.is_own, &at.context().settings().config);
                let remote = RemoteAddr { address, secure: false, ends };
                Box::pin(serve(at, acceptor.site(), tcp, remote, &permit, waited)).await;
            };
            until_aborted(&permit, pin!(served)).await;
        });
    };
    shard.spawn(async move {
        let served = async {
            // With `server.tls` the node is a proxy in front of a plain server, and sets forwarding headers.
            let ends = ends_of(&tcp, acceptor.is_own, &at.context().settings().config);
            let ends = ends.filter(|_| acceptor.configured_tls().is_none());
            if let Some(stream) = tls_handshake(&at, &acceptor, &tls, tcp, address).await {
                let remote = RemoteAddr { address, secure: true, ends };
                serve(at.clone(), acceptor.site(), stream, remote, &permit, Duration::ZERO).await;
            }
        };
        until_aborted(&permit, pin!(served)).await;
    });
}

/// `None` if the node acts as a proxy, which sets forwarding headers. `is_own` is set for a listener that the
/// application has requested: only there does an IPv4 address keep the prefix `::ffff:`.
fn ends_of(tcp: &TcpStream, is_own: bool, config: &NodeConfig) -> Option<Ends> {
    if !config.has_application()
        || config.server.upstream.is_some()
        || config.is_set_by_operator("server.trusted_proxies")
    {
        return None;
    }
    let spelt = |end: SocketAddr| if is_own { end } else { SocketAddr::new(end.ip().to_canonical(), end.port()) };
    Some(Ends { remote: spelt(tcp.peer_addr().ok()?), local: spelt(tcp.local_addr().ok()?) })
}

/// Serves a connection until it ends, or until a shortage of memory or descriptors ends it.
async fn until_aborted(permit: &HttpPermit, served: impl Future<Output = ()> + Unpin) {
    tokio::select! {
        biased;
        () = permit.connection().aborted() => {}
        () = served => {}
    }
}

/// Waits briefly for the first bytes of a request, and returns the time waited. This delays allocating hyper's state,
/// which takes many times the memory of a WebSocket and whose peak the allocator would retain.
async fn wait_for_request(shard: &Shard, tcp: &TcpStream) -> Duration {
    let (time_limit, begin) = (shard.context().settings().config.limits.header_timeout / 10, clock::now());
    let _ = timeout(time_limit, tcp.readable()).await;
    clock::now().saturating_duration_since(begin).min(time_limit)
}

/// The TCP user timeout for client sockets. It is never shorter than the heartbeat timeout.
fn user_timeout(context: &Context) -> Duration {
    let settings = context.settings();
    settings.config.limits.lag_timeout.max(settings.config.socketio.ping_timeout)
}

/// Sets the options of a client socket, ignoring failures. The kernel closes the connection if the client accepts no
/// data for `user_timeout`, whether of an HTTP response or of a WebSocket.
fn set_socket_options(tcp: &TcpStream, user_timeout: Duration) {
    let _ = tcp.set_nodelay(true);
    limit_unsent(tcp);
    let _ = platform::set_user_timeout(tcp, user_timeout);
}

/// Performs the TLS handshake. `None` if it fails, times out or exceeds the concurrency limit.
async fn tls_handshake(
    shard: &Shard,
    acceptor: &Acceptor,
    tls: &Tls,
    tcp: TcpStream,
    address: IpAddr,
) -> Option<TlsStream<TcpStream>> {
    let reject = || note_limit(shard.context(), address, RejectReason::Tls);
    let Ok(_permit) = acceptor.handshakes.try_acquire() else {
        reject();
        return None;
    };
    let time_limit = shard.context().settings().config.limits.tls_timeout;
    match timeout(time_limit, tls.accept(tcp)).await {
        Ok(Ok(Ok(stream))) => return Some(stream),
        Ok(Ok(Err(tcp))) => {
            send_refusal(acceptor, tcp, (400, "this port speaks TLS: use https:// or wss://\n")).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake timed out"),
    }
    reject();
    None
}

/// Refuses a connection. The reason is sent unless the port uses TLS, where a response would cost a handshake.
fn refuse(shard: &Rc<Shard>, acceptor: Rc<Acceptor>, tcp: TcpStream, why: AdmissionError) {
    if acceptor.tls(shard, &tcp).is_none() {
        shard.spawn(async move { send_refusal(&acceptor, tcp, why.response()).await });
    }
}

/// Writes an HTTP error response without waiting for the request, then closes the connection. Beyond `REFUSALS_MAX`
/// it only closes.
async fn send_refusal(acceptor: &Acceptor, mut tcp: TcpStream, (status, why): (u16, &str)) {
    let Ok(_permit) = acceptor.refusals.try_acquire() else { return };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Retry-After: {RETRY_AFTER}\r\nConnection: close\r\n\r\n{why}",
        why.len()
    );
    let sent = timeout(REFUSAL_TIMEOUT, async {
        tcp.write_all(response.as_bytes()).await?;
        tcp.shutdown().await?;
        // Closing with unread input would reset the connection and could discard the response.
        let mut unread = [0; 1_024];
        while tokio::io::AsyncReadExt::read(&mut tcp, &mut unread).await? > 0 {}
        io::Result::Ok(())
    });
    // Best effort: a client that does not read in time misses the response.
    let _ = sent.await;
}

#[cfg(all(test, target_os = "linux", not(feature = "portable")))]
mod tests {
    use socket2::SockRef;

    use super::*;

    #[tokio::test]
    async fn client_sockets_have_a_tcp_user_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let user_timeout = Duration::from_secs(60);
        set_socket_options(&client, user_timeout);
        assert_eq!(SockRef::from(&client).tcp_user_timeout().unwrap(), Some(user_timeout));
    }
}
