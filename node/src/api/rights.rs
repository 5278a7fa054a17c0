//! What `/api/explain` and `/api/revoke` answer, and who does it.
//!
//! Invariants: explaining has no effect; a revocation that was answered counts on the asked node at once, and on those that are not
//! named as silent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BoxFuture,
    access::Caller,
    parameters::{name, optional_name},
    refusal::Refusal,
};
use crate::{policy::Action, state::auth::MILLISECONDS, util::envelope::Name};

/// Who knows what clients may, and can take their tokens from them.
pub trait Rights: Send + Sync {
    /// Says whether a client may, and which rule decided.
    fn explain(&self, question: &RightsQuestion) -> RightsReport;

    /// Takes tokens from clients; must answer in bounded time, whatever other nodes do.
    fn revoke(&self, order: RevokeOrder) -> BoxFuture<'_, Result<RevokeReport, String>>;
}

/// The body of `POST /api/explain`: who wants to do what.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RightsQuestion {
    /// The namespace; `/` if left out.
    pub namespace: Option<String>,
    /// The room.
    #[serde(deserialize_with = "name")]
    #[schemars(with = "Name")]
    pub room: String,
    /// What the client wants to do there.
    pub action: Action,
    /// Its user.
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub user: Option<String>,
    /// Or the token that it shows.
    pub token: Option<String>,
    /// It is in the room already.
    #[serde(default)]
    pub member: bool,
}

/// Whether a client may.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RightsReport {
    /// It may.
    pub allowed: bool,
    /// What the client is told if not.
    pub code: Option<String>,
    /// Who it is.
    pub user: Option<String>,
    /// What decided.
    pub because: String,
}

/// The body of `POST /api/revoke`: whose tokens. Exactly one of `user`, `token` and `everybody`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RevokeOrder {
    /// Those of this user (`sub`).
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub user: Option<String>,
    /// The one of this name (`jti`).
    #[serde(default, deserialize_with = "optional_name")]
    #[schemars(with = "Option<Name>")]
    pub token: Option<String>,
    /// All.
    pub everybody: bool,
    /// Of these, those that were issued earlier, in Unix seconds; by default all that there are.
    pub issued_before: Option<u64>,
    /// When the last of them ends, if that is known: it is remembered until then.
    pub expires_at: Option<u64>,
}

/// What was revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevokeReport {
    /// Unix seconds until which it is remembered: no such token lives longer.
    pub until: u64,
    /// True if some node did not answer. It will learn it from the others.
    pub partial: bool,
    /// Those that did not.
    pub silent: Vec<String>,
}

/// `POST /api/explain`
pub(super) async fn explain(caller: Caller, question: RightsQuestion) -> Result<RightsReport, Refusal> {
    Ok(caller.state.rights.explain(&question))
}

/// `POST /api/revoke`
pub(super) async fn revoke(caller: Caller, order: RevokeOrder) -> Result<RevokeReport, Refusal> {
    let said = [order.user.is_some(), order.token.is_some(), order.everybody];
    if said.into_iter().filter(|said| *said).count() != 1 {
        return Err(Refusal::bad_request("say whose tokens: one of user, token and everybody"));
    }
    // In milliseconds it would also revoke all future tokens, and a revocation cannot be undone.
    if order.issued_before.is_some_and(|time| time >= MILLISECONDS.start) {
        return Err(Refusal::bad_request("issued_before: must be in Unix seconds, not milliseconds"));
    }
    caller.state.rights.revoke(order).await.map_err(Refusal::conflict)
}
