//! One connection to Redis: opened, signed in, and given up when it is silent.
//!
//! Invariants: no call waits longer than `SILENCE_MAX` without progress, except `next`, whose caller also calls `ping`; the password is read
//! for each connection, so that a new one needs no restart, and is in no message.

use std::{
    io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::resp::{NotRedis, Part, Replies, Reply, put_command};
use crate::{
    config::{Redis, RedisUrl, read_password_file},
    util::{clock, http_client::tls, log_limit::excerpt},
};

/// How long Redis may say nothing; it is asked for a sign every second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long a sign may take that should be here already.
const SIGN_MAX: Duration = Duration::from_millis(100);
/// Bytes that are read at once.
const READ_BYTES: usize = 16 * 1024;
/// Bytes that Redis must accept within `SILENCE_MAX`.
const WRITE_BYTES: usize = 256 * 1024;

/// Why there is no connection any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// The network, or the other end.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Something else answers there.
    #[error(transparent)]
    NotRedis(#[from] NotRedis),
    /// No sign of life.
    #[error("no answer for {} s", SILENCE_MAX.as_secs())]
    Silent,
    /// Redis does not do what every bridge needs.
    #[error("Redis refuses: {0}")]
    Refused(String),
    /// Redis ended the connection.
    #[error(
        "Redis closed the connection (it restarted, or a message or backlog exceeded its client-output-buffer-limit)"
    )]
    Closed,
    /// What is published there does not reach the primary's subscribers.
    #[error("Redis is a replica (READONLY); bridge.redis.url must lead to the primary")]
    Replica,
    /// A file that is needed for it cannot serve.
    #[error("{0}")]
    File(String),
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// See the module.
pub(crate) struct Link {
    stream: Box<dyn Stream>,
    replies: Replies,
    /// When the oldest ping was sent after which Redis has shown no sign of life.
    pinged: Option<Instant>,
}

impl Link {
    /// Connects and signs in; replies may have parts of at most `limit` bytes. `name` is what `CLIENT LIST` shows.
    ///
    /// # Errors
    /// Redis cannot be reached, or does not let us in.
    pub(crate) async fn open(settings: &Redis, url: &RedisUrl, name: &str, limit: usize) -> Result<Link, LinkError> {
        let opened = timeout(SILENCE_MAX, async {
            let stream = connect(url, settings.ca_file.as_deref()).await?;
            let mut link = Link { stream, replies: Replies::new(limit), pinged: None };
            link.sign_in(settings, url, name).await?;
            Ok(link)
        });
        opened.await.unwrap_or(Err(LinkError::Silent))
    }

    async fn sign_in(&mut self, settings: &Redis, url: &RedisUrl, name: &str) -> Result<(), LinkError> {
        if let Some(file) = &settings.password_file {
            let password = read_password_file(file).map_err(LinkError::File)?;
            let mut words: Vec<&[u8]> = vec![b"AUTH"];
            words.extend(url.user.as_deref().map(str::as_bytes));
            words.push(password.as_bytes());
            self.ask(&words).await?;
        }
        // A user may not be allowed to have a name; then it has none.
        match self.ask(&[b"CLIENT", b"SETNAME", name.replace(char::is_whitespace, "-").as_bytes()]).await {
            Err(LinkError::Refused(_)) | Ok(()) => {}
            Err(error) => return Err(error),
        }
        self.ask(&[b"PING"]).await
    }

    /// Gives one command; its answer does not matter unless it is a refusal.
    pub(crate) async fn ask(&mut self, words: &[&[u8]]) -> Result<(), LinkError> {
        let mut command = Vec::new();
        put_command(&mut command, words);
        self.say(&command).await?;
        match timeout(SILENCE_MAX, self.next()).await.map_err(|_| LinkError::Silent)??.first() {
            Some(Part::Error(why)) => Err(LinkError::Refused(excerpt(&String::from_utf8_lossy(why)))),
            Some(_) | None => Ok(()),
        }
    }

    /// The next reply. Cancel safe: what was read is kept.
    pub(crate) async fn next(&mut self) -> Result<Reply, LinkError> {
        loop {
            if let Some(reply) = self.next_here()? {
                return Ok(reply);
            }
            self.fill().await?;
        }
    }

    /// Changes the limit for parts of replies.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.replies.set_limit(limit);
    }

    /// The next reply, if it came with the one before it.
    pub(crate) fn next_here(&mut self) -> Result<Option<Reply>, LinkError> {
        Ok(self.replies.poll()?)
    }

    /// Reads what there is. Cancel safe.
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

    /// Sends commands. Not cancel safe: after that the connection is of no use.
    pub(crate) async fn say(&mut self, commands: &[u8]) -> Result<(), LinkError> {
        for chunk in commands.chunks(WRITE_BYTES) {
            timeout(SILENCE_MAX, self.stream.write_all(chunk)).await.map_err(|_| LinkError::Silent)??;
            if chunk.len() == WRITE_BYTES {
                // Redis cannot reply in the middle of a large command, but it is evidently reading.
                self.pinged = None;
            }
        }
        Ok(timeout(SILENCE_MAX, self.stream.flush()).await.map_err(|_| LinkError::Silent)??)
    }

    /// Asks for a sign of life, or gives up a connection that gave none.
    pub(crate) async fn ping(&mut self) -> Result<(), LinkError> {
        // Time in which this node was too busy to ping does not count. The first ping follows up to a second of silence.
        let pinged = *self.pinged.get_or_insert_with(clock::now);
        if clock::now().saturating_duration_since(pinged) + Duration::from_secs(1) > SILENCE_MAX {
            // Perhaps it is we who did not listen.
            timeout(SIGN_MAX, self.fill()).await.map_err(|_| LinkError::Silent)??;
        }
        self.say(b"*1\r\n$4\r\nPING\r\n").await
    }
}

async fn connect(url: &RedisUrl, ca_file: Option<&Path>) -> Result<Box<dyn Stream>, LinkError> {
    let addresses: Vec<_> = mesh::dns::lookup(&url.host).await?.into_iter().map(|ip| (ip, url.port).into()).collect();
    let tcp = TcpStream::connect(&addresses[..] as &[SocketAddr]).await?;
    tcp.set_nodelay(true)?;
    if !url.tls {
        return Ok(Box::new(tcp));
    }
    let host = url.host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|error| LinkError::File(error.to_string()))?;
    let tls = tls(ca_file).map_err(LinkError::File)?;
    Ok(Box::new(TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?))
}
