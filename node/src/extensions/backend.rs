//! HTTP calls to the application backend: hooks, which wait for a decision, and webhooks, which report events.
//!
//! The `Hooks` handler builds a `Call`. Unless the circuit breaker is open, the `BackendClient` signs and posts it, and
//! the response is parsed into a `HookReply`. `Webhooks` are queued and sent in batches. If a node fails, its backup
//! node sends the webhooks for its lost sockets.
//!
//! Invariants:
//! - Every hook call ends within `backend.timeout`. Without a reply, the client's request is refused and has no effect.
//! - The bytes of calls in progress are bounded (`Budget`). Further calls are refused as `overloaded`.
//! - A client learns only the kind of a `Failure`. The details are in the log.

mod actions;
pub(crate) mod backup_node;
mod breaker;
mod budget;
mod client;
mod failure;
mod reply;
mod secret;
pub(crate) mod socket_backup;
mod webhooks;

use std::sync::Arc;

pub(crate) use self::{failure::Failure, reply::HookReply, webhooks::Webhooks};
use crate::{
    config::{EnumSet, NodeConfig},
    logging::log_limit::{excerpt, warn_limited},
    metrics::{Hook, HookResult, Label, Metrics},
    net::http_client::{Client, Limits},
    runtime::clock,
    shard::export::Call,
    state::health::Health,
};
use breaker::{Breaker, CallPermit, State};
use budget::Budget;
use client::BackendClient;
use parking_lot::Mutex;

/// Added to the size limit of a hook reply. The rest of the limit is twice `socketio.max_payload`, to allow for base64
/// or for an event plus its acknowledgement.
const REPLY_SPARE_BYTES: usize = 64 * 1024;
/// The minimum size limit of a hook reply, however low `socketio.max_payload` is.
const REPLY_BYTES_MIN: usize = 1024 * 1024;

/// Makes the hook calls of a node.
pub(crate) struct Backend {
    client: Client,
    sender: Arc<BackendClient>,
    hooks: EnumSet<Hook>,
    /// The handshake headers that are included in the `connect` call.
    headers: Vec<String>,
    /// Whether clients without a user may connect.
    anonymous: bool,
    budget: Budget,
    breaker: Mutex<Breaker>,
}

/// The configured connections to the backend: hooks, webhooks, both or neither.
#[derive(Default)]
pub(crate) struct BackendParts {
    pub(crate) hooks: Option<Arc<Backend>>,
    pub(crate) webhooks: Option<Arc<Webhooks>>,
}

/// Sets up the configured hooks and webhooks, and starts the thread that sends them.
///
/// # Errors
/// A message that names an unusable file, or the reason why the thread could not start.
pub(crate) fn start(
    config: &NodeConfig,
    generation: u64,
    metrics: &Arc<Metrics>,
    health: Arc<Health>,
) -> Result<BackendParts, String> {
    if config.backend.url.is_none() && config.backend.webhooks.url.is_none() {
        return Ok(BackendParts::default());
    }
    let Some(courier) = BackendClient::start(config, generation, metrics, health)? else {
        return Ok(BackendParts::default());
    };
    Ok(BackendParts { hooks: Backend::new(config, &courier)?, webhooks: Webhooks::start(config, &courier)? })
}

impl Backend {
    fn new(config: &NodeConfig, courier: &Arc<BackendClient>) -> Result<Option<Arc<Backend>>, String> {
        let backend = &config.backend;
        let Some(url) = &backend.url else { return Ok(None) };
        let (timeout, concurrency) = (backend.timeout, backend.concurrency);
        let limits = Limits { timeout, response_bytes: REPLY_BYTES_MIN, concurrency };
        Ok(Some(Arc::new(Backend {
            client: Client::new(url, backend.ca_file.as_deref(), limits)
                .map_err(|why| format!("backend.ca_file: {why}"))?,
            sender: courier.clone(),
            hooks: backend.hooks.clone(),
            headers: backend.headers.clone(),
            anonymous: config.auth.anonymous,
            budget: Budget::default(),
            breaker: Mutex::new(Breaker::new()),
        })))
    }

    pub(crate) fn has_hook(&self, hook: Hook) -> bool {
        self.hooks.has(hook)
    }

    /// The handshake headers that are included in the `connect` call.
    pub(crate) fn headers(&self) -> &[String] {
        &self.headers
    }

    /// Whether a client may connect if the backend assigns it no user.
    pub(crate) fn admits_anonymous(&self) -> bool {
        self.anonymous
    }

    /// Calls a hook. The call has started when this returns, and dropping the future does not cancel it.
    ///
    /// `max_payload` is the current `socketio.max_payload`, which determines the largest reply.
    pub(crate) fn call_hook(
        self: &Arc<Self>,
        call: Call<Hook>,
        max_payload: usize,
    ) -> impl Future<Output = Result<HookReply, Failure>> + use<> {
        let answer_bytes = (2 * max_payload + REPLY_SPARE_BYTES).max(REPLY_BYTES_MIN);
        let permit = self.acquire_permit(&call).inspect_err(|failure| self.note_failure(call.kind, failure));
        let task = permit.map(|permit| {
            let backend = self.clone();
            self.sender.spawn(async move { backend.exchange(call, permit, answer_bytes).await })
        });
        async move { task?.await.unwrap_or(Err(Failure::Stopping)) }
    }

    fn acquire_permit(&self, call: &Call<Hook>) -> Result<CallPermit, Failure> {
        if !self.budget.reserve(call.weight()) {
            return Err(Failure::Overloaded);
        }
        self.with_breaker(|breaker| breaker.try_acquire(clock::now())).ok_or_else(|| {
            self.budget.release(call.weight());
            Failure::BreakerOpen
        })
    }

    async fn exchange(&self, call: Call<Hook>, permit: CallPermit, answer_bytes: usize) -> Result<HookReply, Failure> {
        let (hook, weight, begun) = (call.kind, call.weight(), clock::now());
        let outcome = self.post(call, answer_bytes).await;
        self.budget.release(weight);
        let (now, metrics) = (clock::now(), &self.sender.metrics);
        metrics.backend_call_seconds.of(hook).observe(now.saturating_duration_since(begun));
        match &outcome {
            Ok(reply) => {
                let result = if reply.refuses() { HookResult::Refused } else { HookResult::Answered };
                metrics.backend_calls.of(hook, result).inc();
            }
            Err(failure) => self.note_failure(hook, failure),
        }
        let outage = outcome.as_ref().is_err_and(Failure::is_outage);
        self.with_breaker(|breaker| if outage { breaker.handle_failure(permit, now) } else { breaker.handle_reply() });
        outcome
    }

    async fn post(&self, call: Call<Hook>, answer_bytes: usize) -> Result<HookReply, Failure> {
        let body = call.text("id", &self.sender.next_id()).text("node", &self.sender.node).finish();
        let reply = self.sender.post(&self.client.with_response_bytes(answer_bytes), body).await?;
        if !reply.status.is_success() {
            return Err(Failure::Status(reply.status));
        }
        Ok(HookReply::parse(reply.status, &reply.body)?)
    }

    /// Runs `with` on the circuit breaker, then updates the breaker's gauge.
    fn with_breaker<T>(&self, with: impl FnOnce(&mut Breaker) -> T) -> T {
        let mut breaker = self.breaker.lock();
        let result = with(&mut breaker);
        self.sender.metrics.backend_breaker.set(match breaker.state() {
            State::Closed => 0,
            State::HalfOpen => 1,
            State::Open { .. } => 2,
        });
        result
    }

    fn note_failure(&self, hook: Hook, failure: &Failure) {
        self.sender.metrics.backend_calls.of(hook, failure.result()).inc();
        let (hook, hint) = (hook.as_str(), failure.hint());
        // Log unsent calls under a separate rate limit, so that they cannot crowd out the failure that caused them.
        if matches!(failure, Failure::Overloaded | Failure::BreakerOpen) {
            warn_limited!(hook, why = %failure, hint, "a hook call was not sent");
        } else {
            warn_limited!(hook, why = %excerpt(failure), hint, "a hook call failed");
        }
    }
}
