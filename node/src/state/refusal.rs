//! A refused operation, as the client receives it: an error code and a message.
//!
//! The codes are part of the client protocol. A code is for programs, a message is for people.

use std::{borrow::Cow, fmt};

use mesh::wire::message::Refusal;
use serde::Serialize;
use serde_json::json;

use crate::metrics::RejectReason;

/// What a refusal is called (`interface.md` 1.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Code {
    /// An argument is wrong.
    BadRequest,
    /// Nobody is signed in, and would have to be.
    Unauthorized,
    /// It is not allowed.
    Forbidden,
    /// Only members of the room may.
    NotMember,
    /// Too many bytes.
    TooLarge,
    /// Too much at once.
    RateLimited,
    /// There may be no more of it.
    LimitReached,
    /// Not now; again after `retry_ms`.
    Overloaded,
    /// This side of a cut may not write.
    NoQuorum,
    /// History cannot be kept now.
    StorageFull,
    /// No answer in time; whether it had an effect is unknown.
    Timeout,
    /// Nobody handles the event.
    UnhandledEvent,
    /// The backend did not answer as it should.
    BackendError,
    /// The node is going away.
    Draining,
    /// A bug; whether it had an effect is unknown.
    Internal,
    /// A code of the program's own.
    Own(Cow<'static, str>),
}

impl Code {
    /// The code as clients read it.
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

    /// The word metrics count it under.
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

/// A refusal: what to call it, and a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// For programs.
    pub code: Code,
    /// For people: what, and why.
    pub message: Cow<'static, str>,
    /// Milliseconds after which a retry makes sense; with [`Code::Overloaded`].
    pub retry_ms: Option<u32>,
    /// A client that is not admitted for this was not guessing (`limits.failed_auth_per_minute`).
    pub(crate) blameless: bool,
    /// See [`Refused::without_data`].
    pub(crate) without_data: bool,
}

impl Refused {
    /// A refusal with this code and sentence.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Refused {
        Refused { code, message: message.into(), retry_ms: None, blameless: false, without_data: false }
    }

    /// Nobody was guessing who is told this.
    pub(crate) fn blameless(self) -> Refused {
        Refused { blameless: true, ..self }
    }

    /// A client that is not admitted is told the sentence alone, as by the reference server's `next(new Error(…))`.
    #[must_use]
    pub fn without_data(self) -> Refused {
        Refused { without_data: true, ..self }
    }

    /// An argument is wrong.
    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::BadRequest, message)
    }

    /// It is not allowed.
    pub fn forbidden(message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::Forbidden, message)
    }

    /// A code of the program's own, such as `banned`.
    pub fn own(code: impl Into<Cow<'static, str>>, message: impl Into<Cow<'static, str>>) -> Refused {
        Refused::new(Code::Own(code.into()), message)
    }

    /// The object that answers an event which asked for an answer.
    pub(crate) fn answer(&self) -> String {
        // No tree of values: a node that is flooded does little else than this.
        #[derive(Serialize)]
        struct Answer<'a> {
            code: &'a str,
            message: &'a str,
            ok: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            retry_ms: Option<u32>,
        }
        let answer = Answer { code: self.code.as_str(), message: &self.message, ok: false, retry_ms: self.retry_ms };
        // Strings and numbers always serialise.
        serde_json::to_string(&answer).unwrap_or_default()
    }

    /// The object of a CONNECT_ERROR.
    pub(crate) fn connect_error(&self) -> String {
        if self.without_data {
            return json!({"message": self.message}).to_string();
        }
        json!({"message": self.message, "data": {"code": self.code.as_str()}}).to_string()
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.message)
    }
}

impl std::error::Error for Refused {}

impl From<Refusal> for Refused {
    fn from(why: Refusal) -> Refused {
        match why {
            Refusal::Overloaded { retry_ms } => {
                let refused = Refused::new(Code::Overloaded, "the room cannot take this now");
                Refused { retry_ms: Some(retry_ms), ..refused }
            }
            Refusal::LimitReached => Refused::new(Code::LimitReached, "the room lists as many members as it can"),
            Refusal::StorageFull => Refused::new(Code::StorageFull, "history cannot be kept now"),
            Refusal::NoQuorum => {
                Refused::new(Code::NoQuorum, "other nodes may go on with the room, and are out of reach")
            }
            Refusal::Draining => Refused::new(Code::Draining, "this node is going away; reconnect"),
            Refusal::Internal => Refused::new(Code::Internal, "nothing is known about the effect"),
            Refusal::Timeout => Refused::new(Code::Timeout, "no answer in time; it may have had an effect"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_error_has_its_code_unless_the_program_says_otherwise() {
        let why = Refused::forbidden("no");
        assert_eq!(why.connect_error(), r#"{"data":{"code":"forbidden"},"message":"no"}"#);
        assert_eq!(why.without_data().connect_error(), r#"{"message":"no"}"#);
    }
}
