//! Parameters that several API calls share, and their validation.
//!
//! Invariant: an empty or malformed recipient field is an error. It never widens a call to the whole namespace.

use bytestring::ByteString;
use serde::{Deserialize, Deserializer, de::Error};
use serde_json::value::RawValue;

use super::{access::Caller, refusal::ApiError};
use crate::{
    formats::envelope::{self, Name},
    policy::USER_ROOM,
    shard::handler::{Args, Emitter},
    worker::user,
};

/// The default namespace.
pub(super) fn root() -> String {
    "/".to_owned()
}

/// Deserializes event arguments: a JSON array with `{"$base64": "…"}` for binary values.
pub(super) fn arguments<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Args, D::Error> {
    let text = Box::<RawValue>::deserialize(deserializer)?;
    if !text.get().starts_with('[') {
        return Err(D::Error::custom("args: must be a list of arguments"));
    }
    envelope::from_text(ByteString::from(String::from(Box::<str>::from(text))))
        .map_err(|error| D::Error::custom(format!("args: {error}")))
}

/// The default event arguments: an empty list.
pub(super) fn no_arguments() -> Args {
    Args::text("[]")
}

/// Distinguishes a field that is `null` (`Some(None)`) from one that is absent (`None`, by `#[serde(default)]`).
pub(super) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(input).map(Some)
}

/// Reads a string or a number as text.
pub(super) fn name<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    Name::deserialize(input).map(String::from)
}

/// As [`name`], for an optional field.
pub(super) fn optional_name<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<Name>::deserialize(input)?.map(String::from))
}

/// One room name, or a list of names.
#[derive(Deserialize, schemars::JsonSchema)]
#[serde(untagged, expecting = "expected a room or a list of rooms")]
pub(super) enum Names {
    One(Name),
    Several(Vec<Name>),
}

impl Names {
    pub(super) fn as_slice(&self) -> &[Name] {
        match self {
            Names::One(name) => std::slice::from_ref(name),
            Names::Several(names) => names,
        }
    }
}

/// Selects the sockets that an API call applies to. At most one field may be set.
#[derive(Default)]
pub(super) struct Selector {
    pub(super) socket: Option<String>,
    pub(super) user: Option<Name>,
    pub(super) room: Option<Name>,
}

impl Caller {
    /// Returns an emitter for a namespace, or an error if the namespace is invalid or unknown.
    pub(super) fn emitter(&self, namespace: &str) -> Result<Emitter, ApiError> {
        if !namespace.starts_with('/') {
            return Err(ApiError::bad_request("namespace: must begin with a slash"));
        }
        if !self.state.node.accepts(namespace) {
            return Err(ApiError::not_found(format!("there is no namespace {namespace}")));
        }
        Ok(self.state.node.of(namespace).over_api())
    }

    /// Refuses to emit in the Admin UI's namespace, whose clients trust its events to come from the node.
    pub(super) fn check_may_emit(&self, namespace: &str) -> Result<(), ApiError> {
        if self.state.node.is_admin_ui(namespace) {
            let message =
                format!("{namespace} is reserved for the Admin UI (admin.ui): only the node itself may emit there");
            return Err(ApiError::forbidden(message));
        }
        Ok(())
    }

    /// Returns an emitter for the selected sockets, or `None` if the selector is empty.
    pub(super) fn optional_target(&self, namespace: &str, selector: Selector) -> Result<Option<Emitter>, ApiError> {
        let room = match selector {
            Selector { socket: Some(socket), user: None, room: None } if self.state.node.is_socket_id(&socket) => {
                socket
            }
            Selector { socket: Some(socket), user: None, room: None } => {
                return Err(ApiError::bad_request(format!(
                    "socket: {socket:?} is not a socket id issued by this cluster"
                )));
            }
            Selector { socket: None, user: Some(user), room: None } if !user.is_empty() => {
                return self.user_target(namespace, &user).map(Some);
            }
            Selector { socket: None, user: None, room: Some(room) } => room.into(),
            Selector { socket: None, user: None, room: None } => return Ok(None),
            Selector { .. } => {
                return Err(ApiError::bad_request("give exactly one of socket, user and room; it must not be empty"));
            }
        };
        Ok(Some(self.emitter(namespace)?.to(&room)))
    }

    /// Returns an emitter for the sockets of a user. In worker mode these are the sockets that a worker has identified,
    /// and those that it has added to the room `user:NAME` itself.
    fn user_target(&self, namespace: &str, user: &str) -> Result<Emitter, ApiError> {
        let (emitter, context, room) = (self.emitter(namespace)?, &self.state.context, [USER_ROOM, user].concat());
        if !context.settings().config.workers.enabled {
            return Ok(emitter.to(&room));
        }
        let emitter = emitter.to(&user::room_of(user));
        Ok(if context.names.room(&room).is_ok() { emitter.to(&room) } else { emitter })
    }

    /// Like `optional_target`, but an empty selector is an error.
    pub(super) fn target(&self, namespace: &str, selector: Selector) -> Result<Emitter, ApiError> {
        self.optional_target(namespace, selector)?
            .ok_or_else(|| ApiError::bad_request("name a socket, a user or a room"))
    }
}
