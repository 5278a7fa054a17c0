//! The ways in which a hook call can fail, and how each is logged, counted and reported to the client.

use http::StatusCode;

use crate::{
    metrics::HookResult,
    net::http_client::HttpError,
    shard::handler::{Code, Refused},
};

/// A hook call without a usable reply. Its text is for the log, and may quote the backend.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Not sent, because too many bytes of calls are in progress.
    #[error("too many bytes of calls are waiting for the backend")]
    Overloaded,
    #[error("not called, because the last calls found the backend unavailable")]
    BreakerOpen,
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("HTTP status {0}")]
    Status(StatusCode),
    #[error("invalid reply: {0}")]
    Invalid(#[from] serde_json::Error),
}

impl Failure {
    /// The result label of this failure in the metrics.
    pub(super) fn result(&self) -> HookResult {
        match self {
            Failure::Overloaded => HookResult::Overloaded,
            Failure::BreakerOpen | Failure::Stopping => HookResult::Spared,
            Failure::Http(HttpError::Unreachable(_)) => HookResult::Unreachable,
            Failure::Http(HttpError::Timeout(_)) => HookResult::Timeout,
            Failure::Http(HttpError::TooLong(_) | HttpError::Broken(_)) | Failure::Status(_) | Failure::Invalid(_) => {
                HookResult::BadAnswer
            }
        }
    }

    /// Whether this failure counts towards opening the circuit breaker. An ordinary error status or a dropped
    /// connection does not, because one client could provoke those with its events and so block the hook calls of all
    /// others.
    pub(super) fn is_outage(&self) -> bool {
        matches!(self, Failure::Http(HttpError::Unreachable(_) | HttpError::Timeout(_)))
            || matches!(self, Failure::Status(status) if (502..=504).contains(&status.as_u16()))
    }

    /// Whether this failure is typical of a restarting or overloaded backend, so that the same call may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Failure::Status(status) => matches!(status.as_u16(), 408 | 429 | 502..=504),
            Failure::Http(HttpError::TooLong(_)) | Failure::Invalid(_) => false,
            Failure::Http(_) | Failure::Overloaded | Failure::BreakerOpen | Failure::Stopping => true,
        }
    }

    /// A hint for the log on what the operator should check.
    pub(super) fn hint(&self) -> &'static str {
        match self {
            Failure::Overloaded | Failure::Http(HttpError::Timeout(_)) => "see backend.timeout and backend.concurrency",
            Failure::Http(HttpError::TooLong(_)) => "a reply may have twice socketio.max_payload",
            Failure::Status(status) if status.is_redirection() => {
                "redirects are not followed: set backend.url to the final address, including any trailing slash"
            }
            Failure::Status(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                "check backend.secret_file and CSRF protection; to refuse a client, reply 200 with an \"error\" object"
            }
            Failure::Status(StatusCode::PAYLOAD_TOO_LARGE) => "raise the backend's body limit to socketio.max_payload",
            Failure::Invalid(_) => "a reply is empty or a JSON object with the documented fields",
            Failure::Http(_) | Failure::Status(_) | Failure::BreakerOpen | Failure::Stopping => {
                "check backend.url and the backend's log"
            }
        }
    }

    /// The refusal for the client. It names the kind of failure, but no address and no text of the backend.
    pub(crate) fn refusal(&self) -> Refused {
        let message = match self {
            Failure::Overloaded => {
                let refused = Refused::new(Code::Overloaded, "too many calls are waiting for the application");
                return Refused { retry_ms: Some(1_000), ..refused.blameless() };
            }
            Failure::Http(HttpError::Timeout(_)) => "the application did not reply in time; try again".to_owned(),
            Failure::Http(HttpError::TooLong(_)) => "the application's reply is too large".to_owned(),
            Failure::Http(_) | Failure::BreakerOpen | Failure::Stopping => {
                "the application is unavailable; try again".to_owned()
            }
            Failure::Status(status) => format!("the application replied with HTTP status {}", status.as_u16()),
            Failure::Invalid(_) => "the application's reply is invalid".to_owned(),
        };
        Refused::new(Code::BackendError, message).blameless()
    }
}
