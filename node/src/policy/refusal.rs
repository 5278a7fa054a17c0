//! A refused operation, as the client receives it: an error code and a message.
//!
//! The codes are part of the client protocol. A code is for programs, a message is for people.

use std::borrow::Cow;

use mesh::wire::message::Refusal;
use serde::Serialize;
use serde_json::json;

use crate::metrics::RejectReason;

/// The machine-readable code of a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Code {
    /// An argument is invalid.
    BadRequest,
    /// The action requires an authenticated user.
    Unauthorized,
    /// The action is not allowed.
    Forbidden,
    /// The action is allowed only for members of the room.
    NotMember,
    /// The message is too large.
    TooLarge,
    /// The client sent too many requests.
    RateLimited,
    /// A limit on a count, such as rooms per socket, is reached.
    LimitReached,
    /// The node or room is overloaded. Retry after `retry_ms`.
    Overloaded,
    /// The node has no quorum for the room, as in a network partition, so it cannot write.
    NoQuorum,
    /// History cannot be stored now.
    StorageFull,
    /// The request timed out. It may or may not have taken effect.
    Timeout,
    /// No handler processed the event.
    UnhandledEvent,
    /// The backend failed or sent an invalid reply.
    BackendError,
    /// The node is shutting down.
    Draining,
    /// An internal error. The request may or may not have taken effect.
    Internal,
    /// An application-defined code.
    Own(Cow<'static, str>),
}

impl Code {
    /// The code as clients receive it.
    pub fn as_str(&self) -> &str {
        match self {
            Code::BadRequest => "bad_request",
            Code::Unauthorized => "unauthorized",
            Code::Forbidden => "forbidden",
            Code::NotMember => "not_member",
            Code::TooLarge => "too_large",
            Code::RateLimited => "rate_limited",
            Code::LimitReached => "limit_reached",
            Code::Overloaded => "overloaded",
            Code::NoQuorum => "no_quorum",
            Code::StorageFull => "storage_full",
            Code::Timeout => "timeout",
            Code::UnhandledEvent => "unhandled_event",
            Code::BackendError => "backend_error",
            Code::Draining => "draining",
            Code::Internal => "internal",
            Code::Own(code) => code,
        }
    }

    /// The metric label that this code is counted under.
    pub(crate) fn reason(&self) -> RejectReason {
        match self {
            Code::BadRequest => RejectReason::BadRequest,
            Code::Unauthorized => RejectReason::Unauthorized,
            Code::Forbidden => RejectReason::Forbidden,
            Code::NotMember => RejectReason::NotMember,
            Code::TooLarge => RejectReason::Payload,
            Code::RateLimited => RejectReason::RateLimited,
            Code::LimitReached => RejectReason::Rooms,
            Code::Overloaded => RejectReason::Overloaded,
            Code::NoQuorum => RejectReason::NoQuorum,
            Code::StorageFull => RejectReason::StorageFull,
            Code::Timeout | Code::Internal => RejectReason::Timeout,
            Code::UnhandledEvent => RejectReason::Unhandled,
            Code::BackendError => RejectReason::Backend,
            Code::Draining => RejectReason::Draining,
            Code::Own(_) => RejectReason::Program,
        }
    }
}

/// A refused request: a code and a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", .code.as_str())]
pub struct Refused {
    /// The machine-readable code.
    pub code: Code,
    /// A human-readable explanation of what was refused and why.
    pub message: Cow<'static, str>,
    /// The delay in milliseconds before a retry. Set with [`Code::Overloaded`].
    pub retry_ms: Option<u32>,
    /// Whether a refused CONNECT is exempt from `limits.failed_auth_per_minute`, because the client was not guessing
    /// credentials.
    pub(crate) blameless: bool,
    /// Whether a CONNECT_ERROR omits `data`; see [`Refused::without_data`].
    pub(crate) without_data: bool,
}

impl Refused {
    /// Creates a refusal with this code and message.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Refused {
        Refused { code, message: message.into(), retry_ms: None, blameless: false, without_data: false }
    }

    /// Exempts this refusal from the limit on failed authentications.
    pub(crate) fn blameless(self) -> Refused {
        Refused { blameless: true, ..self }
    }

    /// Sends only the message in a CONNECT_ERROR, without `data`, like `next(new Error(…))` in the reference server.
    #[must_use]
    pub fn without_data(self) -> Refused {
        Refused { without_data: true, ..self }
    }

    /// Creates a `bad_request` refusal, for an invalid argument.
    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::BadRequest, message)
    }

    /// Creates a `forbidden` refusal, for an action that is not allowed.
    pub fn forbidden(message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::Forbidden, message)
    }

    /// Creates a refusal with an application-defined code, such as `banned`.
    pub fn own(code: impl Into<Cow<'static, str>>, message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::Own(code.into()), message)
    }

    /// The JSON object that is sent as the ack of a refused event.
    pub(crate) fn to_ack_json(&self) -> String {
        // Serialize directly, without a `Value` tree, because an overloaded node spends most of its time sending
        // refusals.
        #[derive(Serialize)]
        struct Answer<'a> {
            code: &'a str,
            message: &'a str,
            ok: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            retry_ms: Option<u32>,
        }
        let answer = Answer { code: self.code.as_str(), message: &self.message, ok: false, retry_ms: self.retry_ms };
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(&answer).unwrap_or_default()
    }

    /// The JSON payload of a CONNECT_ERROR.
    pub(crate) fn connect_error(&self) -> String {
        if self.without_data {
            return json!({"message": self.message}).to_string();
        }
        json!({"message": self.message, "data": {"code": self.code.as_str()}}).to_string()
    }
}

impl From<Refusal> for Refused {
    fn from(why: Refusal) -> Refused {
        match why {
            Refusal::Overloaded { retry_ms } => {
                let refused = Refused::new(Code::Overloaded, "the room is overloaded; retry later");
                Refused { retry_ms: Some(retry_ms), ..refused }
            }
            Refusal::LimitReached => Refused::new(Code::LimitReached, "the room's presence list is full"),
            Refusal::StorageFull => Refused::new(Code::StorageFull, "history cannot be stored now"),
            Refusal::NoQuorum => Refused::new(
                Code::NoQuorum,
                "no quorum: the room's other nodes are unreachable and may have taken it over",
            ),
            Refusal::Draining => Refused::new(Code::Draining, "this node is shutting down; reconnect"),
            Refusal::Internal => {
                Refused::new(Code::Internal, "internal error; the operation may or may not have taken effect")
            }
            Refusal::Timeout => Refused::new(Code::Timeout, "timed out; the operation may have taken effect"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_error_has_its_code_unless_data_is_omitted() {
        let why = Refused::forbidden("no");
        assert_eq!(why.connect_error(), r#"{"data":{"code":"forbidden"},"message":"no"}"#);
        assert_eq!(why.without_data().connect_error(), r#"{"message":"no"}"#);
    }
}
