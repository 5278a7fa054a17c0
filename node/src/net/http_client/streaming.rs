//! An HTTP client that streams requests and responses to and from one origin.
//!
//! Invariants:
//! - Of a request's URI only the path and the query are used, so no other host is ever contacted.
//! - Only a request with a safe method and no body is repeated: once, if a pooled connection breaks before the response.

use std::{io, time::Duration};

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
        Ok(Origin { uri: url.uri().clone(), connector: Connector::new(url, None, Some(CONNECT_TIMEOUT))? })
    }
}

/// The connections of one runtime to an origin.
pub(crate) struct StreamingClient {
    origin: Uri,
    pool: legacy::Client<Connector, Stream>,
    unpooled: legacy::Client<Connector, Stream>,
}

impl StreamingClient {
    pub(crate) fn new(origin: &Origin) -> StreamingClient {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).http1_max_buf_size(HEAD_BYTES_MAX);
        StreamingClient {
            origin: origin.uri.clone(),
            pool: builder.pool_max_idle_per_host(IDLE_CONNECTIONS_MAX).build(origin.connector.clone()),
            unpooled: builder.pool_max_idle_per_host(0).build(origin.connector.clone()),
        }
    }

    /// Sends a request and waits for the head of its response. Dropping the future closes the connection.
    pub(crate) async fn send(&self, request: Request<Stream>) -> Result<Response<Incoming>, HttpError> {
        let ((mut head, body), mut uri) = (request.into_parts(), self.origin.clone().into_parts());
        uri.path_and_query = head.uri.path_and_query().cloned();
        head.uri = Uri::from_parts(uri).map_err(|error| HttpError::Unreachable(Cause::of(&error)))?;
        let (repeatable, begun) = ((head.method.is_safe() && body.is_end_stream()).then(|| head.clone()), clock::now());
        let response = match (self.pool.request(Request::from_parts(head, body)).await, repeatable) {
            (Err(error), Some(head)) if was_pooled(&error, begun) => {
                self.unpooled.request(Request::from_parts(head, Stream::default())).await
            }
            (response, _) => response,
        };
        response.map_err(|error| failed(&error))
    }
}
