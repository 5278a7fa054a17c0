//! What calls answer: one JSON value, or a line of JSON for everything that happens.
//!
//! Invariant: a line ends with a line feed and has none inside.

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

/// An answer on its way out.
pub(super) enum Written {
    Json(Bytes),
    Lines(Body),
}

/// What a call can answer.
pub(super) trait Answer {
    /// Its `Content-Type`.
    const KIND: &'static str;

    /// The shape of the value, or of each line.
    fn shape(schemas: &mut Schemas) -> Schema;

    fn write(self) -> Written;
}

impl<T: Serialize + JsonSchema> Answer for T {
    const KIND: &'static str = JSON;

    fn shape(schemas: &mut Schemas) -> Schema {
        schemas.written::<T>()
    }

    fn write(self) -> Written {
        Written::Json(text(&self).into())
    }
}

/// A value for everything that happens, for as long as somebody reads.
pub(super) struct Lines<S>(pub(super) S);

impl<T: Serialize + JsonSchema, S: Stream<Item = T> + Send + 'static> Answer for Lines<S> {
    const KIND: &'static str = JSON_LINES;

    fn shape(schemas: &mut Schemas) -> Schema {
        schemas.written::<T>()
    }

    fn write(self) -> Written {
        let line = |value: T| {
            let mut line = text(&value);
            // Arguments are raw JSON, which may have line breaks between its tokens.
            line.retain(|byte| !matches!(byte, b'\n' | b'\r'));
            line.push(b'\n');
            Ok::<_, std::convert::Infallible>(line)
        };
        Written::Lines(Body::from_stream(self.0.map(line)))
    }
}

/// What is answered has names as keys, which always serialise.
fn text(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

impl IntoResponse for Written {
    fn into_response(self) -> Response {
        match self {
            Written::Json(json) => ([(header::CONTENT_TYPE, JSON)], json).into_response(),
            Written::Lines(lines) => ([(header::CONTENT_TYPE, JSON_LINES)], lines).into_response(),
        }
    }
}
