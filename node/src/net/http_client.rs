//! An HTTP and HTTPS client for one URL, such as a backend or a JWKS endpoint.
//!
//! Invariants:
//! - A request ends within its timeout, with a response of bounded size or an error that names the cause.
//! - At most `Limits::concurrency` requests are in flight. Further requests wait, within their own timeout.
//! - Redirects are not followed, so only the configured host is contacted.
//! - Connections are pooled. They live on the runtime that opened them, so use a client from one runtime only.
//! - A request is repeated once, on a new connection, if a pooled connection breaks before the response begins.

mod connect;
mod pool;
mod resolver;
pub(crate) mod streaming;
mod trust;

pub(crate) use trust::tls;

use std::{
    io, iter,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};
use tokio::{sync::Semaphore, time::timeout};

use crate::{net::url::Url, runtime::clock};
use connect::{Connector, Opened};

/// Idle timeout of pooled connections. Many servers, including Node.js, close theirs after five seconds, which would
/// race with a request.
const IDLE_MAX: Duration = Duration::from_secs(4);
/// Maximum size of a response head.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Size above which a response body counts as large. At most `LARGE_BODIES_MAX` large bodies are read at once.
const LARGE_BODY_BYTES: usize = 2 * 1024 * 1024;
const LARGE_BODIES_MAX: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Total time for a request, including queueing, DNS, connecting and reading the response.
    pub(crate) timeout: Duration,
    /// Maximum size of a response body.
    pub(crate) response_bytes: usize,
    pub(crate) concurrency: usize,
}

/// An HTTP client for one URL. Clones share connections and limits.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    url: Uri,
    pool: legacy::Client<Connector, Full<Bytes>>,
    /// A client without a pool, for retrying a request whose pooled connection broke.
    unpooled: legacy::Client<Connector, Full<Bytes>>,
    permits: Arc<Semaphore>,
    large_bodies: Arc<Semaphore>,
    limits: Limits,
}

/// A response with any status.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

/// Why a request got no response. Except for `Unreachable`, the server may have processed the request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HttpError {
    /// No connection was made, and nothing was sent.
    #[error("cannot be reached: {0}")]
    Unreachable(Cause),
    #[error("no answer within {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    /// The body of a 2xx response exceeds the limit; the rest was not read.
    #[error("the answer is longer than {0} bytes")]
    TooLong(usize),
    /// The connection broke, or the response is not HTTP.
    #[error("no answer: {0}")]
    Broken(Cause),
}

/// Why a connection failed. `Display` shows the whole chain of errors.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{chain}")]
pub(crate) struct Cause {
    chain: String,
    /// The message of the I/O error in the chain, if there is one.
    pub(crate) io: Option<String>,
}

impl Client {
    /// Creates a client for `url` without connecting. It trusts the certificates in `ca_file` (PEM), or the default
    /// authorities if there is no file.
    ///
    /// # Errors
    /// The reason why no trusted certificates could be loaded. Plain HTTP never fails.
    pub(crate) fn new(url: &Url, ca_file: Option<&Path>, limits: Limits) -> Result<Client, String> {
        Ok(Client::over(Connector::new(url, ca_file, None)?, url, limits))
    }

    /// A client that gives up connecting after `connect_timeout`, even if a request may take longer.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub(crate) fn with_connect_timeout(url: &Url, connect_timeout: Duration, limits: Limits) -> Result<Client, String> {
        Ok(Client::over(Connector::new(url, None, Some(connect_timeout))?, url, limits))
    }

    fn over(connector: Connector, url: &Url, limits: Limits) -> Client {
        let mut pool = legacy::Client::builder(TokioExecutor::new());
        pool.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).http1_max_buf_size(HEAD_BYTES_MAX);
        Client {
            url: url.uri().clone(),
            pool: pool.build(connector.clone()),
            unpooled: pool.pool_max_idle_per_host(0).build(connector),
            large_bodies: Arc::new(Semaphore::new(LARGE_BODIES_MAX)),
            permits: Arc::new(Semaphore::new(limits.concurrency)),
            limits,
        }
    }

    /// The same client, with another limit for response bodies.
    pub(crate) fn with_response_bytes(&self, answer_bytes: usize) -> Client {
        Client { limits: Limits { response_bytes: answer_bytes, ..self.limits }, ..self.clone() }
    }

    /// The same client, with more time for a request.
    pub(crate) fn with_extra_time(&self, extra: Duration) -> Client {
        Client { limits: Limits { timeout: self.limits.timeout + extra, ..self.limits }, ..self.clone() }
    }

    pub(crate) async fn get(&self, headers: HeaderMap) -> Result<HttpResponse, HttpError> {
        self.ask(Method::GET, headers, Bytes::new()).await
    }

    /// Gets a response that may never end. The limits do not apply to the body of a 200, which the caller reads; any
    /// other response is returned complete.
    pub(crate) async fn stream(&self, headers: HeaderMap) -> Result<Result<Incoming, HttpResponse>, HttpError> {
        self.within_limits(async {
            let response = self.send(Method::GET, headers, Bytes::new()).await?;
            if response.status() == StatusCode::OK {
                return Ok(Ok(response.into_body()));
            }
            self.collect(response).await.map(Err)
        })
        .await
    }

    /// Sends a POST request with a JSON body.
    pub(crate) async fn post(&self, mut headers: HeaderMap, json: Bytes) -> Result<HttpResponse, HttpError> {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.ask(Method::POST, headers, json).await
    }

    /// Sends a request within the limits. Cancel safe: a cancelled request closes its connection.
    async fn ask(&self, method: Method, headers: HeaderMap, body: Bytes) -> Result<HttpResponse, HttpError> {
        self.within_limits(async { self.collect(self.send(method, headers, body).await?).await }).await
    }

    async fn within_limits<T>(&self, exchange: impl Future<Output = Result<T, HttpError>>) -> Result<T, HttpError> {
        let response = timeout(self.limits.timeout, async {
            // Acquiring cannot fail, because the semaphore is never closed.
            let _turn = self.permits.acquire().await;
            exchange.await
        });
        response.await.unwrap_or(Err(HttpError::Timeout(self.limits.timeout)))
    }

    async fn send(&self, method: Method, headers: HeaderMap, body: Bytes) -> Result<Response<Incoming>, HttpError> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = self.url.clone();
        *request.headers_mut() = headers;
        let agent = HeaderValue::from_static(concat!("starling/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);
        let begun = clock::now();
        let response = match self.pool.request(request.clone()).await {
            // Retry on a new connection, because a server may close an idle one while a request is on its way.
            Err(error) if was_pooled(&error, begun) => self.unpooled.request(request).await,
            response => response,
        };
        response.map_err(|error| failed(&error))
    }

    async fn collect(&self, response: Response<Incoming>) -> Result<HttpResponse, HttpError> {
        let (head, body) = response.into_parts();
        let body = match self.read(body).await {
            // Drop an oversized error page, since the status explains the failure better than `TooLong` would.
            Err(HttpError::TooLong(_)) if !head.status.is_success() => Bytes::new(),
            body => body?,
        };
        Ok(HttpResponse { status: head.status, body })
    }

    async fn read(&self, mut body: Incoming) -> Result<Bytes, HttpError> {
        let (mut bytes, mut permit) = (BytesMut::new(), None);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| HttpError::Broken(Cause::of(&error)))?;
            let Some(data) = frame.data_ref() else { continue };
            let length = bytes.len() + data.len();
            if length > self.limits.response_bytes {
                return Err(HttpError::TooLong(self.limits.response_bytes));
            }
            if length > LARGE_BODY_BYTES && permit.is_none() {
                permit = Some(self.large_bodies.acquire().await);
            }
            bytes.extend_from_slice(data);
        }
        Ok(bytes.freeze())
    }
}

/// Whether a request failed on a reused connection, for a reason other than a malformed response.
fn was_pooled(error: &legacy::Error, begun: Instant) -> bool {
    let mut extras = Extensions::new();
    if let Some(connection) = error.connect_info() {
        connection.get_extras(&mut extras);
    }
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<hyper::Error>());
    extras.get::<Opened>().is_some_and(|opened| opened.0 < begun) && !source.is_some_and(hyper::Error::is_parse)
}

fn failed(error: &legacy::Error) -> HttpError {
    let why = Cause::of(error);
    if error.is_connect() { HttpError::Unreachable(why) } else { HttpError::Broken(why) }
}

impl Cause {
    fn of(error: &(dyn std::error::Error + 'static)) -> Cause {
        let mut cause = Cause { chain: error.to_string(), io: None };
        for source in iter::successors(error.source(), |error| error.source()) {
            let reason = source.to_string();
            if !cause.chain.ends_with(&reason) {
                cause.chain = format!("{}: {reason}", cause.chain);
            }
            if source.is::<io::Error>() {
                cause.io.get_or_insert(reason);
            }
        }
        cause
    }
}

#[cfg(test)]
mod tests;
