//! An HTTP client that streams requests and responses to and from an application.
//!
//! Invariants:
//! - A host in a request's URI is never contacted.
//! - Only a request with a safe method and no body is repeated: once, if a pooled connection breaks before the response.

use std::{io, net::SocketAddr, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::{
    body::{Body, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use tokio::{io::DuplexStream, task::spawn_local};
use tower_service::Service as _;

use super::{
    Cause, HEAD_BYTES_MAX, HttpError,
    connect::Connector,
    pool::{Connection, Pool},
};
use crate::{net::url::Url, runtime::clock};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most headers of a response. `HEAD_BYTES_MAX` limits their size.
const HEADERS_MAX: usize = 2_000;
/// How long a connection may be quiet before TCP probes it. Load balancers and NAT forget one after a few minutes.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The body of a request or of a response.
pub(crate) type Stream = UnsyncBoxBody<Bytes, io::Error>;

/// A scheme, host and port, with the certificates to trust for it.
pub(crate) struct Origin {
    uri: Uri,
    connector: Connector,
}

impl Origin {
    /// Does not connect.
    ///
    /// # Errors
    /// The reason why no trusted certificates could be loaded.
    pub(crate) fn new(url: &Url) -> Result<Origin, String> {
        let connector = Connector::for_proxy(url.is_secure(), CONNECT_TIMEOUT, KEEP_ALIVE)?;
        Ok(Origin { uri: url.uri().clone(), connector })
    }

    pub(crate) fn destination(&self) -> Destination {
        Destination::Origin(Rc::new(self.uri.clone()))
    }
}

/// The server that gets a request.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Destination {
    Origin(Rc<Uri>),
    /// Without TLS.
    Address(SocketAddr),
    Relayed(Relayed),
}

/// A server to which the caller opens the connections.
#[derive(Clone)]
pub(crate) struct Relayed {
    /// Equal for the same server.
    pub(crate) id: u64,
    pub(crate) connect: Rc<dyn Fn() -> LocalBoxFuture<'static, io::Result<DuplexStream>>>,
}

impl PartialEq for Relayed {
    fn eq(&self, other: &Relayed) -> bool {
        self.id == other.id
    }
}

impl Eq for Relayed {}

impl Destination {
    fn uri(&self) -> Uri {
        match self {
            Destination::Origin(uri) => Uri::clone(uri),
            // The connector refuses the default, which has no host.
            Destination::Address(address) => format!("http://{address}").parse().unwrap_or_default(),
            Destination::Relayed(_) => Uri::from_static("http://localhost"),
        }
    }

    fn host(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(self.uri().authority()?.as_str()).ok()
    }
}

/// Why a request has no response, with the request if it may be sent again.
pub(crate) type Unanswered = (HttpError, Option<Box<Request<Stream>>>);

/// A client and its connections. Its thread must have a `LocalSet`. A clone shares the connections.
#[derive(Clone)]
pub(crate) struct StreamingClient {
    connector: Rc<Connector>,
    pool: Rc<Pool<Destination, Stream>>,
    /// Whether a request keeps an absolute target, and a response the spelling of its headers' names.
    is_verbatim: bool,
}

impl StreamingClient {
    pub(crate) fn new(origin: &Origin) -> StreamingClient {
        StreamingClient::over(origin.connector.clone())
    }

    /// A client for any `http` origin.
    ///
    /// # Errors
    /// The TLS library could not be set up.
    pub(crate) fn plain() -> Result<StreamingClient, String> {
        Connector::for_proxy(false, CONNECT_TIMEOUT, KEEP_ALIVE).map(StreamingClient::over)
    }

    fn over(connector: Connector) -> StreamingClient {
        StreamingClient { connector: Rc::new(connector), pool: Pool::new(), is_verbatim: false }
    }

    /// A client that shares no connection with this one. Dropping it closes its idle connections.
    pub(crate) fn separate(&self, is_verbatim: bool) -> StreamingClient {
        StreamingClient { connector: self.connector.clone(), pool: Pool::new(), is_verbatim }
    }

    pub(crate) fn has_idle_connection_to(&self, to: &Destination) -> bool {
        self.pool.has_idle_to(to, clock::now())
    }

    pub(crate) fn has_idle_connection(&self) -> bool {
        self.pool.has_idle(clock::now())
    }

    /// Sends a request and waits for the head of its response. Dropping the future closes the connection.
    ///
    /// # Errors
    /// The request is returned if the server is unreachable.
    pub(crate) async fn send(
        &self,
        to: Destination,
        mut request: Request<Stream>,
    ) -> Result<Response<Incoming>, Unanswered> {
        if !self.is_verbatim && request.uri().authority().is_some() {
            *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        }
        if !self.is_verbatim && !request.headers().contains_key(header::HOST) {
            request.headers_mut().extend(to.host().map(|host| (header::HOST, host)));
        }
        if let Some(mut connection) = self.pool.take(&to, clock::now()) {
            let (head, body) = request.into_parts();
            let copy = (head.method.is_safe() && body.is_end_stream()).then(|| head.clone());
            let mut failure = match connection.sender.try_send_request(Request::from_parts(head, body)).await {
                Ok(response) => {
                    self.pool.put(to, connection, clock::now());
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            request = match (failure.take_message(), failure.into_error(), copy) {
                (Some(unsent), ..) => unsent,
                (None, error, Some(head)) if !error.is_parse() => Request::from_parts(head, Stream::default()),
                (None, error, _) => return Err(broken(&error)),
            };
        }
        Box::pin(self.send_on_new_connection(to, request)).await
    }

    async fn send_on_new_connection(
        &self,
        to: Destination,
        request: Request<Stream>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let unreachable = |cause, request| Err((HttpError::Unreachable(cause), Some(Box::new(request))));
        if let Destination::Relayed(Relayed { connect, .. }) = &to {
            return match connect().await {
                Ok(stream) => self.send_on(TokioIo::new(stream), to, request).await,
                Err(error) => unreachable(Cause::of(&error), request),
            };
        }
        match Connector::clone(&self.connector).call(to.uri()).await {
            Ok(stream) => self.send_on(stream, to, request).await,
            Err(error) => unreachable(Cause::of(&*error), request),
        }
    }

    async fn send_on(
        &self,
        stream: impl hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
        to: Destination,
        request: Request<Stream>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let (mut http, opened) = (http1::Builder::new(), clock::now());
        http.preserve_header_case(self.is_verbatim);
        let handshake = http.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX).handshake(stream);
        let (mut sender, driver) = handshake.await.map_err(|error| broken(&error))?;
        // Its errors also reach the request or the body that they concern.
        #[expect(clippy::disallowed_methods, reason = "a stop waits for the task of the request")]
        spawn_local(driver.with_upgrades());
        let response = sender.send_request(request).await.map_err(|error| broken(&error))?;
        self.pool.put(to, Connection { sender, opened }, clock::now());
        Ok(response)
    }
}

fn broken(error: &hyper::Error) -> Unanswered {
    (HttpError::Broken(Cause::of(error)), None)
}
