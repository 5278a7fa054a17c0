//! The `/api/explain` and `/api/revoke` endpoints, and the trait that implements them.
//!
//! Invariants:
//! - `explain` has no side effects.
//! - When `revoke` responds, the revocation is in force on this node and on every node not listed in `silent`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BoxFuture,
    access::Caller,
    parameters::{name, optional_name},
    refusal::ApiError,
};
use crate::{auth::MILLISECONDS, formats::envelope::Name, policy::Action};

/// Explains access decisions and revokes tokens.
pub(crate) trait Rights: Send + Sync {
    /// Reports whether a client may perform an action, and which rule decided.
    fn explain(&self, question: &RightsRequest) -> RightsReport;

    /// Revokes tokens on all nodes. Must complete in bounded time, even if other nodes do not reply.
    fn revoke(&self, order: RevokeRequest) -> BoxFuture<'_, Result<RevokeReport, String>>;
}

/// The body of `POST /api/explain`: a client and the action to check.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RightsQuestion")] // Keeps the old schema name, which generated API clients use.
pub(crate) struct RightsRequest {
    /// The namespace. Defaults to `/`.
    pub(crate) namespace: Option<String>,
    /// The room.
    #[serde(deserialize_with = "name")]
    #[schemars(with = "Name")]
    pub(crate) room: String,
    /// The action that the client attempts in the room.
    pub(crate) action: Action,
    /// The client's user id.
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub(crate) user: Option<String>,
    /// The client's token, as an alternative to `user`.
    pub(crate) token: Option<String>,
    /// Whether the client is already a member of the room.
    #[serde(default)]
    pub(crate) member: bool,
}

/// The access decision for a client's action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RightsReport {
    /// Whether the action is allowed.
    pub(crate) allowed: bool,
    /// The error code that the client receives if the action is refused.
    pub(crate) code: Option<String>,
    /// The client's user id.
    pub(crate) user: Option<String>,
    /// The rule that decided.
    pub(crate) because: String,
}

/// The body of `POST /api/revoke`. Set exactly one of `user`, `token` and `everybody`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "RevokeOrder")] // Keeps the old schema name, which generated API clients use.
pub(crate) struct RevokeRequest {
    /// Revoke the tokens of this user (`sub`).
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub(crate) user: Option<String>,
    /// Revoke the token with this id (`jti`).
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub(crate) token: Option<String>,
    /// Revoke the tokens of all users.
    pub(crate) everybody: bool,
    /// Revoke only tokens issued before this time, in Unix seconds. By default, all existing tokens.
    pub(crate) issued_before: Option<u64>,
    /// When the last of these tokens expires, if known. The revocation is retained until then.
    pub(crate) expires_at: Option<u64>,
}

/// The result of a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RevokeReport {
    /// The time until which the revocation is retained, in Unix seconds. No affected token is valid longer.
    pub(crate) until: u64,
    /// True if some node did not reply. That node will receive the revocation from the others.
    pub(crate) partial: bool,
    /// The names of the nodes that did not reply.
    pub(crate) silent: Vec<String>,
}

/// `POST /api/explain`
pub(super) async fn explain(caller: Caller, request: RightsRequest) -> Result<RightsReport, ApiError> {
    Ok(caller.state.rights.explain(&request))
}

/// `POST /api/revoke`
pub(super) async fn revoke(caller: Caller, request: RevokeRequest) -> Result<RevokeReport, ApiError> {
    let given = [request.user.is_some(), request.token.is_some(), request.everybody];
    if given.into_iter().filter(|given| *given).count() != 1 {
        return Err(ApiError::bad_request("give exactly one of user, token and everybody"));
    }
    // A time given in milliseconds by mistake would revoke all future tokens too, and a revocation cannot be undone.
    if request.issued_before.is_some_and(|time| time >= MILLISECONDS.start) {
        return Err(ApiError::bad_request("issued_before: must be in Unix seconds, not milliseconds"));
    }
    caller.state.rights.revoke(request).await.map_err(ApiError::conflict)
}
