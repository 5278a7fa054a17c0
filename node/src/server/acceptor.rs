//! The door of the client port: sockets accepted, introduced if a balancer speaks for them, the TLS handshake if there is one,
//! refusals before a request is read.
//!
//! Invariants: running out of descriptors pauses the loop and ends nothing, and the last ones are not for clients: the store,
//! the admin port and the certificate need some too; a handshake is bounded in time, and so is the
//! number of those under way; whoever is sent away is told why, as long as that costs little (`REFUSALS_MAX`).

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

/// Pause after the system refused a connection, so that the loop does not spin while descriptors are short.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Descriptors that are not for clients, and their share where there are few.
const RESERVE_MAX: u64 = 64;
const RESERVE_SHARE: u64 = 8;
/// Clients of one shard that are told that descriptors are short: each holds one of the reserve meanwhile.
const TOLD_MAX: usize = 2;
/// How often the log says so.
const SAY_EVERY: Duration = Duration::from_secs(10);
/// TLS handshakes of one shard under way; each holds some 20 KiB.
const HANDSHAKES_MAX: usize = 1_024;
/// The first byte of every TLS handshake (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// Refusals of one shard being told; beyond it sockets are closed without a word.
const REFUSALS_MAX: usize = 128;
/// How long somebody who is sent away may take to hear it.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// What is under way at one shard's door.
struct Door {
    port: Arc<ClientPort>,
    handshakes: Cell<usize>,
    refusals: Cell<usize>,
    /// Descriptors from this one on are not for clients. The kernel gives the lowest that is free.
    reserve: u64,
    /// When the log last said that descriptors are short.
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
            tracing::warn!(why, "descriptors are short: clients are refused; raise the limit of open files");
        }
    }
}

/// One of several that are counted, for as long as it lives.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    /// One more, unless there are `max`.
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

/// Accepts until the shard ends. A node that stops lets sockets in: sessions that it still has, or carries, need them, and
/// whoever wants a new one is told why not.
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
        door.say("the rest is for the node itself", clock::now());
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
                // The balancer's place is not its client's.
                if let Some((tcp, visitor)) = receive(&at, &door, tcp, address) {
                    host(&at, &door, tcp, address, visitor);
                }
            }
            None => {}
        }
    });
}

/// Takes a place for a socket; without one it is sent away.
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

/// Hears whom a connection is from; `None` if it is over.
async fn introduce(shard: &Shard, door: &Door, mut tcp: TcpStream, peer: IpAddr) -> Option<(TcpStream, IpAddr)> {
    let settings = shard.context().settings().clone();
    let trusted = settings.config.server.trusted_proxies.contains(peer);
    let why = match proxy_protocol::hear(&mut tcp, peer, trusted, settings.config.limits.header_timeout).await {
        Ok(address) => return Some((tcp, address)),
        // A balancer that looks whether the port is open.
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

/// Serves a socket until it ends, or is a WebSocket.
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

/// Waits a little for a request to begin; how long. HTTP takes many times the memory of a WebSocket, and the allocator keeps what
/// a crowd took at once: one whose request is there needs it only for a moment.
async fn first_bytes(shard: &Shard, tcp: &TcpStream) -> Duration {
    let (patience, begin) = (shard.context().settings().config.limits.header_timeout / 10, clock::now());
    let _ = timeout(patience, tcp.readable()).await;
    clock::now().saturating_duration_since(begin).min(patience)
}

/// How long the kernel tries to get something to a client: never less than the heartbeat waits.
fn patience(context: &Context) -> Duration {
    let settings = context.settings();
    settings.config.limits.lag_timeout.max(settings.config.socketio.ping_timeout)
}

/// Options of a client's socket. That one of them cannot be set is no reason to send a client away. Whoever takes nothing of
/// what is written to it for as long as `patience`, an answer or a WebSocket, is ended by the kernel.
fn prepare(tcp: &TcpStream, patience: Duration) {
    let _ = tcp.set_nodelay(true);
    limit_unsent(tcp);
    let _ = SockRef::from(tcp).set_tcp_user_timeout(Some(patience));
}

/// The TLS handshake, if the client makes one in time.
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
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
    reject();
    None
}

/// Sends somebody away, and says why unless `max` others are being told or the port is for TLS, where that costs a handshake.
async fn refuse(door: &Door, max: usize, tcp: TcpStream, why: NoPlace) {
    if door.port.tls.is_none() && door.refusals.get() < max {
        tell(door, tcp, why.answer()).await;
    }
}

/// Answers whatever the client is about to ask, and closes.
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
        // Closing over bytes that nobody read would make the kernel take the answer back.
        let mut unread = [0; 1_024];
        while tokio::io::AsyncReadExt::read(&mut tcp, &mut unread).await? > 0 {}
        io::Result::Ok(())
    });
    // Whoever does not listen has missed it.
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
