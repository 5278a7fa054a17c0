//! Reads the body of a request, within limits on size, time and memory.
//!
//! The size limit follows `socketio.max_payload`. Only a few large bodies are held at a time; further ones wait unread.

use std::{sync::Arc, time::Duration};

use axum::body::{Body, Bytes, HttpBody as _};
use http_body_util::BodyExt as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use super::refusal::ApiError;
use crate::{
    logging::log_limit::warn_limited,
    shard::handler::{Code, Refused},
};

/// A request body up to this size is always accepted, because a batch holds many calls. A larger body needs a permit.
const SMALL_BYTES: usize = 8 * 1024 * 1024;
/// The maximum number of bodies above `SMALL_BYTES` that are in memory at a time.
const LARGE_BODIES: usize = 4;
/// How long a large body waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a body may make no progress.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum average upload rate of a body, enforced after a grace period of `IDLE_TIMEOUT`, so that a slow sender
/// cannot hold a connection or a permit forever.
const BYTES_PER_SECOND_MIN: usize = 64 * 1024;

#[derive(Clone)]
pub(super) struct BodyReader {
    large: Arc<Semaphore>,
}

impl BodyReader {
    pub(super) fn new() -> BodyReader {
        BodyReader { large: Arc::new(Semaphore::new(LARGE_BODIES)) }
    }

    /// Reads a whole body. The caller keeps the permit, if there is one, for as long as it uses the bytes.
    pub(super) async fn read(
        &self,
        mut body: Body,
        max_payload: usize,
    ) -> Result<(Bytes, Option<OwnedSemaphorePermit>), ApiError> {
        // Allow twice `max_payload`, because binary arguments are a third longer in base64.
        let limit = max_payload.saturating_mul(2).max(SMALL_BYTES);
        let (mut bytes, mut permit, mut start) = (Vec::new(), None, Instant::now());
        loop {
            // If the request has a Content-Length, `expected` is the full body size even before the first read.
            let expected = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX).saturating_add(bytes.len());
            if expected > limit {
                let message =
                    format!("the body has more than {limit} bytes (twice socketio.max_payload, at least 8 MiB)");
                warn_limited!("refusing an API request: {message}");
                return Err(ApiError::too_large(message));
            }
            if expected > SMALL_BYTES && permit.is_none() {
                permit = Some(self.permit().await?);
                start = Instant::now();
            }
            let earned = Duration::from_secs((bytes.len() / BYTES_PER_SECOND_MIN) as u64);
            let deadline = (start + earned).min(Instant::now()) + IDLE_TIMEOUT;
            let next = timeout_at(deadline, body.frame()).await;
            let Ok(next) = next else {
                warn_limited!(received = bytes.len(), "refusing an API request: its body stalled or is too slow");
                return Err(ApiError::bad_request("the body did not come in time"));
            };
            let Some(frame) = next else {
                return Ok((bytes.into(), permit));
            };
            let frame = frame.map_err(|error| ApiError::bad_request(format!("the body cannot be read: {error}")))?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
    }

    async fn permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = timeout(PERMIT_TIMEOUT, self.large.clone().acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            let message = format!("{LARGE_BODIES} requests with bodies above 8 MiB are in progress");
            warn_limited!("refusing an API request: {message}");
            Refused { retry_ms: Some(1_000), ..Refused::new(Code::Overloaded, message) }.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn large_bodies_take_turns_and_small_ones_do_not_wait() {
        let bodies = BodyReader::new();
        let read = |bytes: usize| bodies.read(Body::from(vec![0; bytes]), SMALL_BYTES);
        let mut held = Vec::new();
        for _ in 0..LARGE_BODIES {
            held.push(read(SMALL_BYTES + 1).await.unwrap());
        }
        let mut next = Box::pin(read(SMALL_BYTES + 1));
        assert!((&mut next).now_or_never().is_none());
        assert!(read(100).await.is_ok());
        held.pop();
        assert_eq!(next.await.unwrap().0.len(), SMALL_BYTES + 1);
        assert!(format!("{:?}", read(2 * SMALL_BYTES + 1).await.unwrap_err()).contains("socketio.max_payload"));
    }
}
