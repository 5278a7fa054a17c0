//! The HTTP response to a long-polling request.

use bytestring::ByteString;
use http::{HeaderValue, Response, StatusCode, header};
use mesh::wire::forward::{Content, Word};
use protocol::engine::{Revision, session::Refusal, v3::jsonp};

use super::pieces::Pieces;

/// The Engine.IO noop packet, which ends a poll without data. `OLD_NOOP` is its Engine.IO 3 encoding.
const NOOP: &str = "6";
const OLD_NOOP: &str = "1:6";
/// The body of the reply to an accepted POST.
const POSTED: &str = "ok";

/// The `Content-Type` values of polling replies.
const CONTENT_TEXT: &str = "text/plain; charset=UTF-8";
const CONTENT_HTML: &str = "text/html";
const CONTENT_JSON: &str = "application/json";
const CONTENT_SCRIPT: &str = "text/javascript; charset=UTF-8";

/// The reply to a polling request. The session's shard builds it, and the shard that holds the connection sends it.
#[derive(Debug)]
pub(crate) struct PollReply {
    status: StatusCode,
    content_type: &'static str,
    body: Pieces,
    /// The Engine.IO error code, for the metrics.
    pub(crate) code: Option<u8>,
}

impl PollReply {
    /// A reply that delivers packets to an open poll.
    pub(crate) fn packets(body: ByteString) -> PollReply {
        PollReply {
            status: StatusCode::OK,
            content_type: CONTENT_TEXT,
            body: Pieces::sharing(body.into_bytes()),
            code: None,
        }
    }

    /// A reply that ends a poll without data.
    pub(crate) fn noop(revision: Revision) -> PollReply {
        let body = match revision {
            Revision::V4 => NOOP,
            Revision::V3 => OLD_NOOP,
        };
        PollReply::packets(ByteString::from_static(body))
    }

    /// Whether the client misses data if this reply is lost. A noop carries no data.
    pub(crate) fn has_data(&self) -> bool {
        self.status == StatusCode::OK && !self.body.equals(NOOP) && !self.body.equals(OLD_NOOP)
    }

    /// The reply to an accepted POST.
    pub(crate) fn ok() -> PollReply {
        PollReply { status: StatusCode::OK, content_type: CONTENT_HTML, body: Pieces::new(POSTED.into()), code: None }
    }

    pub(crate) fn confirms_post(&self) -> bool {
        self.body.equals(POSTED)
    }

    /// The reply to a request whose body timed out.
    pub(crate) fn timed_out() -> PollReply {
        let status = StatusCode::REQUEST_TIMEOUT;
        PollReply { status, content_type: CONTENT_HTML, body: Pieces::default(), code: None }
    }

    /// A 503 reply for a request that the node has no capacity for.
    pub(crate) fn busy(why: &'static str) -> PollReply {
        let (status, content_type) = (StatusCode::SERVICE_UNAVAILABLE, CONTENT_TEXT);
        PollReply { status, content_type, body: Pieces::new(why.into()), code: None }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    /// Rebuilds a reply received from another node. `None` if the status is invalid.
    pub(crate) fn from_peer(status: u16, content: Content, code: Option<u8>, body: Pieces) -> Option<PollReply> {
        let status = StatusCode::from_u16(status).ok().filter(|status| status.as_u16() >= 200)?;
        let content_type = match content {
            Content::Text => CONTENT_TEXT,
            Content::Html => CONTENT_HTML,
            Content::Json => CONTENT_JSON,
        };
        Some(PollReply { status, content_type, body, code })
    }

    /// Splits the reply into a header and a body, for forwarding to another node.
    pub(crate) fn into_forwarded(self) -> (Word, Pieces) {
        let content = match self.content_type {
            CONTENT_TEXT => Content::Text,
            CONTENT_JSON => Content::Json,
            _ => Content::Html,
        };
        (Word::Answer { status: self.status.as_u16(), content, code: self.code }, self.body)
    }

    /// Converts a refusal for a WebSocket client, which expects the message as plain text instead of JSON.
    pub(crate) fn into_plain_text(self) -> PollReply {
        let text = [Refusal::UNKNOWN_SID, Refusal::BAD_REQUEST].into_iter().find(|refusal| refusal.code == self.code);
        let body = text.map_or(self.body, |refusal| Pieces::new(refusal.message.into()));
        PollReply { content_type: CONTENT_HTML, body, ..self }
    }

    /// Wraps a successful reply in a JSONP script if there is a `callback`. Other replies are unchanged.
    pub(crate) fn for_callback(self, callback: Option<&str>) -> PollReply {
        match callback {
            Some(callback) if self.status == StatusCode::OK => {
                let body =
                    Pieces::sharing(jsonp::script(callback, &String::from_utf8_lossy(&self.body.to_vec())).into());
                PollReply { content_type: CONTENT_SCRIPT, body, ..self }
            }
            Some(_) | None => self,
        }
    }

    pub(crate) fn body(&self) -> &Pieces {
        &self.body
    }

    pub(crate) fn into_response(self) -> Response<Pieces> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if self.content_type == CONTENT_SCRIPT {
            // Disable content sniffing, and the XSS filter of old browsers, which blocks scripts that echo their URL.
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            headers.insert(header::X_XSS_PROTECTION, HeaderValue::from_static("0"));
        }
        response
    }
}

impl From<Refusal> for PollReply {
    fn from(refusal: Refusal) -> PollReply {
        let body = Pieces::new(refusal.body().into_owned().into());
        let status = StatusCode::from_u16(refusal.status).unwrap_or(StatusCode::BAD_REQUEST);
        PollReply { status, content_type: CONTENT_JSON, body, code: refusal.code }
    }
}
