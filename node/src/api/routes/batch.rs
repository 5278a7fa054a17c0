//! `POST /api/batch`: several calls in one request.
//!
//! Invariants:
//! - Each call's result or error is at the call's index, and is the same as for a separate request.
//! - Calls run sequentially, except that consecutive publishes are pipelined: they start in order, and so are published
//!   in order, without waiting for each other.

use axum::body::Bytes;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Call, RawParams};
use crate::api::{
    access::Caller,
    refusal::{ApiError, RefusalBody},
    response::ResponseBody,
};

/// The maximum number of calls in one batch.
const CALLS_MAX: usize = 1_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct One {
    /// The name of a call: `publish`, `emit`, `join`, …
    method: String,
    /// The parameters that the call otherwise takes in its body, or in its path and query.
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
pub(super) async fn batch(caller: Caller, calls: Vec<One>) -> Result<Vec<OneAnswer>, ApiError> {
    if calls.len() > CALLS_MAX {
        return Err(ApiError::bad_request(format!("a batch has at most {CALLS_MAX} calls")));
    }
    let mut results = Vec::with_capacity(calls.len());
    let publishes = |one: &One| one.method == "publish";
    for together in calls.chunk_by(|one, next| publishes(one) && publishes(next)) {
        results.extend(join_all(together.iter().map(|one| run_call(&caller, one))).await);
    }
    Ok(results)
}

async fn run_call(caller: &Caller, one: &One) -> OneAnswer {
    match try_call(caller, one).await {
        Ok(result) => OneAnswer::Answered(result),
        Err(refusal) => OneAnswer::Refused(refusal.body()),
    }
}

async fn try_call(caller: &Caller, One { method, params }: &One) -> Result<Box<RawValue>, ApiError> {
    let call = Call::named(method).filter(|call| call.name != "batch");
    let call = call.ok_or_else(|| ApiError::not_found(format!("a batch has no method {method:?}")))?;
    let params = params.as_ref().map_or_else(Bytes::new, |params| Bytes::copy_from_slice(params.get().as_bytes()));
    match call.invoke(caller.clone(), RawParams::Json(params)).await? {
        ResponseBody::Json(json) => {
            serde_json::from_slice(&json).map_err(|error| ApiError::bad_request(error.to_string()))
        }
        ResponseBody::Lines(_) => {
            Err(ApiError::bad_request(format!("{method} streams its response and cannot be part of a batch")))
        }
    }
}
