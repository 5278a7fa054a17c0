//! Opens the connections of the HTTP client.

use std::{
    io::{self, IoSlice},
    path::Path,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector},
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower_service::Service;

use super::{resolver::Resolver, trust};
use crate::{net::url::Url, runtime::clock};

/// Opens TCP or TLS connections, and records when each was opened.
#[derive(Clone)]
pub(super) struct Connector(HttpsConnector<HttpConnector<Resolver>>);

impl Connector {
    /// Creates a connector. Reads `ca_file` immediately, and only if `url` needs TLS.
    pub(super) fn new(url: &Url, ca_file: Option<&Path>, timeout: Option<Duration>) -> Result<Connector, String> {
        let mut tcp = HttpConnector::new_with_resolver(Resolver::default());
        tcp.set_connect_timeout(timeout);
        Connector::over(tcp, url.is_secure(), ca_file)
    }

    /// A connector for a proxy, which opens many connections, and some that stay quiet for long. It caches DNS answers
    /// and turns on TCP keep-alive.
    pub(super) fn for_proxy(is_secure: bool, timeout: Duration, keep_alive: Duration) -> Result<Connector, String> {
        let mut tcp = HttpConnector::new_with_resolver(Resolver::caching());
        tcp.set_connect_timeout(Some(timeout));
        tcp.set_keepalive(Some(keep_alive));
        tcp.set_keepalive_interval(Some(keep_alive / 4));
        Connector::over(tcp, is_secure, None)
    }

    fn over(mut tcp: HttpConnector<Resolver>, is_secure: bool, ca_file: Option<&Path>) -> Result<Connector, String> {
        let tls = if is_secure { trust::tls(ca_file)? } else { trust::untrusting()? };
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        let builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        Ok(Connector(builder.wrap_connector(tcp)))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Stream, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.0.call(uri).map_ok(|io| Stream { io, opened: Opened(clock::now()) }))
    }
}

/// When a connection was opened. hyper attaches it to errors, which shows whether the connection came from the pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opened(pub(super) Instant);

pub(super) struct Stream {
    io: MaybeHttpsStream<TokioIo<TcpStream>>,
    opened: Opened,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.connected().extra(self.opened)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
