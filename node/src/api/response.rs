//! API response bodies: one JSON value, or a stream of newline-delimited JSON.
//!
//! Invariant: each streamed line ends with a line feed and contains no other.

use axum::{
    body::{Body, Bytes},
    http::header,
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt};
use schemars::{JsonSchema, Schema};
use serde::Serialize;

use super::schemas::Schemas;

const JSON: &str = "application/json";
const JSON_LINES: &str = "application/x-ndjson";

/// A serialized response body.
pub(super) enum ResponseBody {
    Json(Bytes),
    Lines(Body),
}

/// A value that an endpoint can return.
pub(super) trait ApiResponse {
    /// The response's `Content-Type`.
    const CONTENT_TYPE: &'static str;

    /// The JSON schema of the value, or of each line.
    fn schema(schemas: &mut Schemas) -> Schema;

    fn write(self) -> ResponseBody;
}

impl<T: Serialize + JsonSchema> ApiResponse for T {
    const CONTENT_TYPE: &'static str = JSON;

    fn schema(schemas: &mut Schemas) -> Schema {
        schemas.response::<T>()
    }

    fn write(self) -> ResponseBody {
        ResponseBody::Json(text(&self).into())
    }
}

/// A response that streams one line of JSON per item until the caller disconnects.
pub(super) struct Lines<S>(pub(super) S);

impl<T: Serialize + JsonSchema, S: Stream<Item = T> + Send + 'static> ApiResponse for Lines<S> {
    const CONTENT_TYPE: &'static str = JSON_LINES;

    fn schema(schemas: &mut Schemas) -> Schema {
        schemas.response::<T>()
    }

    fn write(self) -> ResponseBody {
        let line = |value: T| {
            let mut line = text(&value);
            // Arguments are raw JSON, which may have line breaks between its tokens.
            line.retain(|byte| !matches!(byte, b'\n' | b'\r'));
            line.push(b'\n');
            Ok::<_, !>(line)
        };
        ResponseBody::Lines(Body::from_stream(self.0.map(line)))
    }
}

/// Serializes a response value. This cannot fail, because all map keys are strings.
fn text(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

impl IntoResponse for ResponseBody {
    fn into_response(self) -> Response {
        match self {
            ResponseBody::Json(json) => ([(header::CONTENT_TYPE, JSON)], json).into_response(),
            ResponseBody::Lines(lines) => ([(header::CONTENT_TYPE, JSON_LINES)], lines).into_response(),
        }
    }
}
