//! An HTTP client that streams requests and responses to and from an application.
//!
//! Invariants:
//! - Of a request's URI only the path and the query are used, so no other host is ever contacted.
//! - Only a request with a safe method and no body is repeated: once, if a pooled connection breaks before the response.
//! - A connection is reused only for `POOL_LIFETIME`. A server that is closing waits for its connections to end, which
//!   steady traffic would otherwise prevent.

use std::{
    cell::RefCell,
    io,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Incoming};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};

use super::{Cause, HEAD_BYTES_MAX, HttpError, connect::Connector, failed, was_pooled};
use crate::{net::url::Url, runtime::clock};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Below gunicorn's two seconds: a request with a body fails if the server closes the connection at the same moment.
const IDLE_MAX: Duration = Duration::from_secs(1);
const IDLE_CONNECTIONS_MAX: usize = 64;
const POOL_LIFETIME: Duration = Duration::from_secs(2);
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

    pub(crate) fn uri(&self) -> &Uri {
        &self.uri
    }
}

type Pool = legacy::Client<Connector, Stream>;

/// The connections of one runtime.
pub(crate) struct StreamingClient {
    connector: Connector,
    /// The current pool, and when it was created.
    pool: RefCell<(Pool, Instant)>,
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
        StreamingClient { pool: RefCell::new((pool(&connector, IDLE_CONNECTIONS_MAX), clock::now())), connector }
    }

    /// Sends a request and waits for the head of its response. Dropping the future closes the connection.
    ///
    /// # Errors
    /// After [`HttpError::Unreachable`] the body has not been read, and the request may be sent again.
    pub(crate) async fn send(&self, origin: &Uri, request: Request<Stream>) -> Result<Response<Incoming>, HttpError> {
        let ((mut head, body), mut uri) = (request.into_parts(), origin.clone().into_parts());
        uri.path_and_query = head.uri.path_and_query().cloned();
        head.uri = Uri::from_parts(uri).map_err(|error| HttpError::Broken(Cause::of(&error)))?;
        let (repeatable, begun) = ((head.method.is_safe() && body.is_end_stream()).then(|| head.clone()), clock::now());
        let sent = self.current_pool(begun).request(Request::from_parts(head, body));
        let response = match (sent.await, repeatable) {
            (Err(error), Some(head)) if was_pooled(&error, begun) => {
                pool(&self.connector, 0).request(Request::from_parts(head, Stream::default())).await
            }
            (response, _) => response,
        };
        response.map_err(|error| failed(&error))
    }

    /// Replaces an old pool. Its connections close when their responses have ended.
    fn current_pool(&self, now: Instant) -> Pool {
        let mut current = self.pool.borrow_mut();
        if now >= current.1 + POOL_LIFETIME {
            *current = (pool(&self.connector, IDLE_CONNECTIONS_MAX), now);
        }
        current.0.clone()
    }
}

fn pool(connector: &Connector, idle_connections: usize) -> Pool {
    let mut builder = legacy::Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).pool_max_idle_per_host(idle_connections);
    builder.http1_max_buf_size(HEAD_BYTES_MAX).http1_max_headers(HEADERS_MAX).build(connector.clone())
}
