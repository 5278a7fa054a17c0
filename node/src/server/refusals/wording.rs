//! Words why the application has refused a handshake.
//!
//! Invariant: the response's body is only recognized, and never recorded, because it can contain users' data.

use http::StatusCode;
use serde_json::Value;

/// The check that has responded with this refusal, if it is one of Engine.IO for Node.js or Python.
pub(super) fn check_of(status: StatusCode, body: &str) -> Option<&'static str> {
    if !matches!(status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) {
        return None;
    }
    // Node.js sends a code to a polling client, and only the message to a WebSocket client.
    let code = serde_json::from_str::<Value>(body).ok().and_then(|error| error["code"].as_u64());
    match (code, body) {
        (Some(0), _) | (_, "Transport unknown") => Some("`transports`"),
        (Some(3), _) | (_, "Bad request") => Some("`cors` function or Engine.IO middleware"),
        (Some(4), _) | (_, "Forbidden") => Some("`allowRequest`"),
        _ => body.contains(" an accepted origin").then_some("`cors_allowed_origins`"),
    }
}
