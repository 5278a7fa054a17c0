//! `batch`: several calls in one request.
//!
//! Invariants: each is answered in its place, by what it would answer alone or by its refusal; a call waits for those before
//! it, except that publishes which follow each other are begun together, in their order: so they are published in it, and
//! nobody waits for each of them.

use axum::body::Bytes;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Call, Given};
use crate::api::{
    access::Caller,
    refusal::{Refusal, RefusalBody},
    response::Written,
};

/// Calls in one batch.
const CALLS_MAX: usize = 1_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct One {
    /// The name of a call: `publish`, `emit`, `join`, …
    method: String,
    /// What the call has as its body, or in its path and query.
    #[serde(default)]
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    params: Option<Box<RawValue>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum OneAnswer {
    Refused(RefusalBody),
    Answered(#[schemars(with = "serde_json::Value")] Box<RawValue>),
}

/// `POST /api/batch`
pub(super) async fn batch(caller: Caller, calls: Vec<One>) -> Result<Vec<OneAnswer>, Refusal> {
    if calls.len() > CALLS_MAX {
        return Err(Refusal::bad_request(format!("a batch has at most {CALLS_MAX} calls")));
    }
    let mut answers = Vec::with_capacity(calls.len());
    let publishes = |one: &One| one.method == "publish";
    for together in calls.chunk_by(|one, next| publishes(one) && publishes(next)) {
        answers.extend(join_all(together.iter().map(|one| answer(&caller, one))).await);
    }
    Ok(answers)
}

async fn answer(caller: &Caller, one: &One) -> OneAnswer {
    match make(caller, one).await {
        Ok(answer) => OneAnswer::Answered(answer),
        Err(refusal) => OneAnswer::Refused(refusal.body()),
    }
}

async fn make(caller: &Caller, One { method, params }: &One) -> Result<Box<RawValue>, Refusal> {
    let call = Call::named(method).filter(|call| call.name != "batch");
    let call = call.ok_or_else(|| Refusal::not_found(format!("a batch has no method {method:?}")))?;
    let params = params.as_ref().map_or_else(Bytes::new, |params| Bytes::copy_from_slice(params.get().as_bytes()));
    match call.make(caller.clone(), Given::Json(params)).await? {
        Written::Json(json) => serde_json::from_slice(&json).map_err(|error| Refusal::bad_request(error.to_string())),
        Written::Lines(_) => Err(Refusal::bad_request(format!("{method} has no end, and cannot stand in a batch"))),
    }
}
