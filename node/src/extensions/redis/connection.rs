//! One connection to Redis, with authentication and a liveness check. It follows a Sentinel to the primary.
//!
//! Invariants:
//! - No call waits longer than `IDLE_TIMEOUT` without progress, except `next`, whose caller also calls `ping`.
//! - The password is read for each connection, so changing it needs no restart. It never appears in a message.

use std::{
    io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::{
    resp::{NotRedis, Part, Replies, Reply, put_command},
    sentinel,
};
use crate::{
    config::{Redis, RedisUrl, read_password_file},
    logging::log_limit::{excerpt, warn_limited},
    net::http_client::tls,
    runtime::clock,
};

/// How long Redis may stay unresponsive. It is pinged every second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one address of a name is tried alone.
const HEAD_START: Duration = Duration::from_secs(1);

/// How long the final read before a timeout waits for a reply that may already have arrived.
const FINAL_READ_TIMEOUT: Duration = Duration::from_millis(100);
/// The size of one read.
const READ_BYTES: usize = 16 * 1024;
/// Writes are split into chunks of this size, each of which Redis must accept within `IDLE_TIMEOUT`.
const WRITE_BYTES: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// The TCP connection could not be opened.
    #[error(transparent)]
    Unreachable(io::Error),
    /// Any other network error, or a TLS error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The server does not use the Redis protocol.
    #[error(transparent)]
    NotRedis(#[from] NotRedis),
    #[error("no answer for {} s", IDLE_TIMEOUT.as_secs())]
    TimedOut,
    #[error("Redis refuses: {0}")]
    Refused(String),
    #[error(
        "Redis closed the connection (it restarted, or a message or backlog exceeded its client-output-buffer-limit)"
    )]
    Closed,
    /// The server is a replica, so messages published there do not reach the primary's subscribers.
    #[error("Redis is a replica (READONLY); bridge.redis.url must lead to the primary")]
    Replica,
    /// The URL leads to a replica whose primary cannot be used. The string continues the phrase "Redis is a replica".
    #[error("Redis is a replica {0}; in a cluster, bridge.redis.url must lead to the primary")]
    NoPrimary(String),
    #[error("bridge.redis.url leads to a Redis Sentinel that {0}")]
    Sentinel(String),
    /// The password file or the TLS configuration is unusable.
    #[error("{0}")]
    File(String),
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

pub(crate) struct Link {
    stream: Box<dyn Stream>,
    replies: Replies,
    /// When the oldest unanswered ping was sent. Any data from Redis clears it.
    pinged: Option<Instant>,
}

/// The kind of server at an address.
enum Server {
    Redis(Link),
    Sentinel { primary: RedisUrl },
}

impl Link {
    /// Connects and authenticates, at the current primary if `url` leads to a Sentinel. `limit` bounds the size of each
    /// part of a reply, and `name` appears in `CLIENT LIST`.
    ///
    /// # Errors
    /// Redis is unreachable or rejects the credentials, or a Sentinel cannot be followed.
    pub(crate) async fn open(settings: &Redis, url: &RedisUrl, name: &str, limit: usize) -> Result<Link, LinkError> {
        at_any_address(url, |address| async move {
            match Link::dial(settings, url, address, name, limit).await? {
                Server::Redis(link) => Ok(link),
                Server::Sentinel { primary } => Link::follow(settings, &primary, name, limit)
                    .await
                    .map_err(|why| LinkError::Sentinel(format!("reports {why}"))),
            }
        })
        .await
    }

    /// Connects to the primary that a Sentinel or a replica has reported. The error is a phrase for the caller's
    /// message: "the primary …, which cannot be used: …".
    pub(super) async fn follow(settings: &Redis, primary: &RedisUrl, name: &str, limit: usize) -> Result<Link, String> {
        let why = match at_any_address(primary, |address| Link::dial(settings, primary, address, name, limit)).await {
            Ok(Server::Redis(mut link)) => match link.query_nested(&[b"ROLE"]).await.as_deref() {
                Ok([Part::Bytes(role), ..]) if role == "slave" => "it is a replica".to_owned(),
                // The user's ACL may forbid `ROLE`.
                Ok(_) | Err(LinkError::Refused(_)) => return Ok(link),
                Err(error) => error.to_string(),
            },
            Ok(Server::Sentinel { .. }) => "it is another Sentinel".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(format!("the primary {}, which cannot be used: {why}", excerpt(primary)))
    }

    async fn dial(
        settings: &Redis,
        url: &RedisUrl,
        address: SocketAddr,
        name: &str,
        limit: usize,
    ) -> Result<Server, LinkError> {
        let opened = timeout(IDLE_TIMEOUT, async {
            let stream = connect(url, address, settings.ca_file.as_deref()).await?;
            let mut link = Link { stream, replies: Replies::new(limit), pinged: None };
            let authenticated = link.authenticate(settings, url).await;
            // A Sentinel often has no password although its primary has one, and then refuses `AUTH`.
            if matches!(authenticated, Ok(()) | Err(LinkError::Refused(_))) {
                match link.find_primary(url).await {
                    Ok(Some(primary)) => return Ok(Server::Sentinel { primary }),
                    Err(error) if authenticated.is_ok() || matches!(error, LinkError::Sentinel(_)) => {
                        return Err(error);
                    }
                    Ok(None) | Err(_) => {}
                }
            }
            authenticated?;
            link.set_name(name).await?;
            Ok(Server::Redis(link))
        });
        opened.await.unwrap_or(Err(LinkError::TimedOut))
    }

    async fn authenticate(&mut self, settings: &Redis, url: &RedisUrl) -> Result<(), LinkError> {
        let Some(file) = &settings.password_file else { return Ok(()) };
        let password = read_password_file(file).map_err(LinkError::File)?;
        let mut args: Vec<&[u8]> = vec![b"AUTH"];
        args.extend(url.user.as_deref().map(str::as_bytes));
        args.push(password.as_bytes());
        self.request(&args).await
    }

    /// The address of the primary if this server is a Sentinel.
    async fn find_primary(&mut self, url: &RedisUrl) -> Result<Option<RedisUrl>, LinkError> {
        match self.query_nested(&[b"SENTINEL", b"MASTERS"]).await {
            Ok(reply) => {
                let (name, listed) = sentinel::primary(&reply, url).map_err(LinkError::Sentinel)?;
                match self.query(&[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()]).await {
                    Ok(reply) => Ok(sentinel::current_address(&reply, url).or(Some(listed))),
                    Err(LinkError::Refused(why)) => {
                        warn_limited!(
                            why,
                            "the bridge follows failovers late; add +sentinel|get-master-addr-by-name to the Sentinel's ACL"
                        );
                        Ok(Some(listed))
                    }
                    Err(error) => Err(error),
                }
            }
            // Redis checks permissions only for the commands that it has.
            Err(LinkError::Refused(why)) if why.starts_with("NOPERM") => {
                Err(LinkError::Sentinel("does not allow SENTINEL MASTERS; add +sentinel|masters to its ACL".to_owned()))
            }
            Err(LinkError::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// As [`Link::query`], for a reply with nested lists, which are flattened.
    pub(super) async fn query_nested(&mut self, args: &[&[u8]]) -> Result<Reply, LinkError> {
        self.replies.flatten_lists(Some(sentinel::PARTS_MAX));
        let reply = self.query(args).await;
        self.replies.flatten_lists(None);
        reply
    }

    async fn set_name(&mut self, name: &str) -> Result<(), LinkError> {
        // The user's ACL may forbid `CLIENT SETNAME`. The connection then has no name.
        match self.request(&[b"CLIENT", b"SETNAME", name.replace(char::is_whitespace, "-").as_bytes()]).await {
            Err(LinkError::Refused(_)) | Ok(()) => {}
            Err(error) => return Err(error),
        }
        self.request(&[b"PING"]).await
    }

    /// Sends one command and waits for its reply, which is discarded unless it is an error.
    pub(crate) async fn request(&mut self, args: &[&[u8]]) -> Result<(), LinkError> {
        self.query(args).await.map(drop)
    }

    pub(crate) async fn query(&mut self, args: &[&[u8]]) -> Result<Reply, LinkError> {
        let mut command = Vec::new();
        put_command(&mut command, args);
        self.send(&command).await?;
        let reply = timeout(IDLE_TIMEOUT, self.next()).await.map_err(|_| LinkError::TimedOut)??;
        match reply.first() {
            Some(Part::Error(why)) => Err(LinkError::Refused(excerpt(&String::from_utf8_lossy(why)))),
            Some(_) | None => Ok(reply),
        }
    }

    /// Waits for the next reply. Cancel safe: partial input stays buffered.
    pub(crate) async fn next(&mut self) -> Result<Reply, LinkError> {
        loop {
            if let Some(reply) = self.next_buffered()? {
                return Ok(reply);
            }
            self.fill().await?;
        }
    }

    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.replies.set_limit(limit);
    }

    pub(crate) fn allow_lists(&mut self, parts: u16) {
        self.replies.allow_lists(parts);
    }

    /// Returns the next reply if it is already buffered.
    pub(crate) fn next_buffered(&mut self) -> Result<Option<Reply>, LinkError> {
        Ok(self.replies.poll()?)
    }

    /// Reads available input into the buffer. Cancel safe.
    async fn fill(&mut self) -> Result<(), LinkError> {
        let buffer = self.replies.buffer();
        if buffer.capacity() - buffer.len() < READ_BYTES / 2 {
            buffer.reserve(READ_BYTES);
        }
        if self.stream.read_buf(buffer).await? == 0 {
            return Err(LinkError::Closed);
        }
        self.pinged = None;
        Ok(())
    }

    /// Sends encoded commands. Not cancel safe: after a cancellation the connection is unusable.
    pub(crate) async fn send(&mut self, commands: &[u8]) -> Result<(), LinkError> {
        for chunk in commands.chunks(WRITE_BYTES) {
            timeout(IDLE_TIMEOUT, self.stream.write_all(chunk)).await.map_err(|_| LinkError::TimedOut)??;
            if chunk.len() == WRITE_BYTES {
                // Count an accepted chunk as a sign of life, because Redis cannot answer a ping in the middle of a
                // large command.
                self.pinged = None;
            }
        }
        Ok(timeout(IDLE_TIMEOUT, self.stream.flush()).await.map_err(|_| LinkError::TimedOut)??)
    }

    /// Sends a ping, or fails if earlier pings have gone unanswered for too long.
    pub(crate) async fn ping(&mut self) -> Result<(), LinkError> {
        // Measure from the oldest unanswered ping, so that time in which this node was too busy to ping does not count.
        // Add one second for the silence that may precede that ping.
        let pinged = *self.pinged.get_or_insert_with(clock::now);
        if clock::now().saturating_duration_since(pinged) + Duration::from_secs(1) > IDLE_TIMEOUT {
            // The reply may be waiting unread, because this node paused reading.
            timeout(FINAL_READ_TIMEOUT, self.fill()).await.map_err(|_| LinkError::TimedOut)??;
        }
        self.send(b"*1\r\n$4\r\nPING\r\n").await
    }
}

/// Tries the addresses of a URL in order, and returns the first success. A slow attempt continues beside the next one.
async fn at_any_address<T, F: Future<Output = Result<T, LinkError>>>(
    url: &RedisUrl,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, LinkError> {
    let found = timeout(IDLE_TIMEOUT, mesh::dns::lookup(&url.host)).await.map_err(|_| LinkError::TimedOut)??;
    let (mut addresses, mut attempts) = (found.into_iter(), FuturesUnordered::new());
    let mut failure = LinkError::Unreachable(io::ErrorKind::AddrNotAvailable.into());
    loop {
        attempts.extend(addresses.next().map(|ip| attempt((ip, url.port).into())));
        match timeout(HEAD_START, attempts.next()).await {
            Ok(Some(Ok(opened))) => return Ok(opened),
            // The error of a server explains more than an address at which nothing listens.
            Ok(Some(Err(error))) if matches!(failure, LinkError::Unreachable(_)) => failure = error,
            Ok(None) => return Err(failure),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

async fn connect(url: &RedisUrl, address: SocketAddr, ca_file: Option<&Path>) -> Result<Box<dyn Stream>, LinkError> {
    let tcp = TcpStream::connect(address).await.map_err(LinkError::Unreachable)?;
    tcp.set_nodelay(true)?;
    if !url.tls {
        return Ok(Box::new(tcp));
    }
    let host = url.host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|error| LinkError::File(error.to_string()))?;
    let tls = tls(ca_file).map_err(LinkError::File)?;
    Ok(Box::new(TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?))
}
