//! The application behind the gateway, asked over HTTP: how a question gets there and what comes back (`interface.md` 2).
//!
//! How to read it: `hooks` is the handler that asks; a `call` is carried there signed (`courier`), unless the `breaker` is open,
//! and comes back as an `answer`. What has happened is told without being asked (`webhooks`), and who was lost with a node is told
//! by another (`will`, `heir`).
//!
//! Invariants:
//! - every question ends within `backend.timeout`, with an answer or a refusal: where nobody answers nobody is let in, and
//!   nothing is done;
//! - the bytes of calls in progress are bounded (`budget`); further calls are refused as `overloaded`;
//! - a client learns the kind of a failure; the details are only in the log (`failure`).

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

use std::sync::{Arc, Mutex, PoisonError};

pub(crate) use self::{failure::Failure, reply::Answer, webhooks::Webhooks};
use crate::{
    config::{Config, Words},
    metrics::{Hook, HookResult, Label, Metrics},
    shard::export::Call,
    util::{
        clock,
        http_client::{Client, Limits},
        log_limit::{excerpt, warn_limited},
    },
};
use breaker::{Breaker, Leave, State};
use budget::Budget;
use client::Courier;

/// A reply may have twice `socketio.max_payload`, for base64 or for an event and its acknowledgement, plus this much.
const ANSWER_SPARE_BYTES: usize = 64 * 1024;
/// The limit of a reply is never below this.
const ANSWER_BYTES_MIN: usize = 1024 * 1024;

/// Makes the hook calls of a node.
pub(crate) struct Backend {
    client: Client,
    courier: Arc<Courier>,
    hooks: Words<Hook>,
    /// Headers that it is told when a client wants in.
    headers: Vec<String>,
    /// Who is nameless may enter.
    anonymous: bool,
    budget: Budget,
    breaker: Mutex<Breaker>,
}

/// Whoever is behind the gateway: who is asked, and who is told.
#[derive(Default)]
pub(crate) struct Behind {
    pub(crate) asked: Option<Arc<Backend>>,
    pub(crate) told: Option<Arc<Webhooks>>,
}

/// The application of a configuration, if it has one, and the thread that talks to it.
///
/// # Errors
/// A sentence that says what is wrong with a file, or that there can be no thread.
pub(crate) fn start(config: &Config, generation: u64, metrics: &Arc<Metrics>) -> Result<Behind, String> {
    if config.backend.url.is_none() && config.backend.webhooks.url.is_none() {
        return Ok(Behind::default());
    }
    let Some(courier) = Courier::start(config, generation, metrics)? else { return Ok(Behind::default()) };
    Ok(Behind { asked: Backend::new(config, &courier)?, told: Webhooks::start(config, &courier)? })
}

impl Backend {
    fn new(config: &Config, courier: &Arc<Courier>) -> Result<Option<Arc<Backend>>, String> {
        let backend = &config.backend;
        let Some(url) = &backend.url else { return Ok(None) };
        let (timeout, concurrency) = (backend.timeout, backend.concurrency);
        let limits = Limits { timeout, answer_bytes: ANSWER_BYTES_MIN, concurrency };
        Ok(Some(Arc::new(Backend {
            client: Client::new(url, backend.ca_file.as_deref(), limits)
                .map_err(|why| format!("backend.ca_file: {why}"))?,
            courier: courier.clone(),
            hooks: backend.hooks.clone(),
            headers: backend.headers.clone(),
            anonymous: config.auth.anonymous,
            budget: Budget::default(),
            breaker: Mutex::new(Breaker::new()),
        })))
    }

    /// Whether it is asked about this.
    pub(crate) fn decides(&self, hook: Hook) -> bool {
        self.hooks.has(hook)
    }

    /// Headers that it is told when a client wants in.
    pub(crate) fn headers(&self) -> &[String] {
        &self.headers
    }

    /// Whether clients may enter whom it gives no name.
    pub(crate) fn admits_anonymous(&self) -> bool {
        self.anonymous
    }

    /// Calls a hook. The call has started when this returns, and dropping the future does not cancel it.
    ///
    /// `max_payload` is the current `socketio.max_payload`, which determines the largest reply.
    pub(crate) fn ask(
        self: &Arc<Self>,
        call: Call<Hook>,
        max_payload: usize,
    ) -> impl Future<Output = Result<Answer, Failure>> + use<> {
        let answer_bytes = (2 * max_payload + ANSWER_SPARE_BYTES).max(ANSWER_BYTES_MIN);
        let leave = self.take_leave(&call).inspect_err(|failure| self.note_failure(call.kind, failure));
        let asked = leave.map(|leave| {
            let backend = self.clone();
            self.courier.spawn(async move { backend.exchange(call, leave, answer_bytes).await })
        });
        async move { asked?.await.unwrap_or(Err(Failure::Stopping)) }
    }

    fn take_leave(&self, call: &Call<Hook>) -> Result<Leave, Failure> {
        if !self.budget.reserve(call.weight()) {
            return Err(Failure::Overloaded);
        }
        self.judge(|breaker| breaker.ask(clock::now())).ok_or_else(|| {
            self.budget.release(call.weight());
            Failure::BreakerOpen
        })
    }

    async fn exchange(&self, call: Call<Hook>, leave: Leave, answer_bytes: usize) -> Result<Answer, Failure> {
        let (hook, weight, begun) = (call.kind, call.weight(), clock::now());
        let outcome = self.post(call, answer_bytes).await;
        self.budget.release(weight);
        let (now, metrics) = (clock::now(), &self.courier.metrics);
        metrics.backend_call_seconds.of(hook).observe(now.saturating_duration_since(begun));
        match &outcome {
            Ok(answer) => {
                let result = if answer.refuses() { HookResult::Refused } else { HookResult::Answered };
                metrics.backend_calls.of(hook, result).inc();
            }
            Err(failure) => self.note_failure(hook, failure),
        }
        let outage = outcome.as_ref().is_err_and(Failure::is_outage);
        self.judge(|breaker| if outage { breaker.handle_failure(leave, now) } else { breaker.handle_answer() });
        outcome
    }

    async fn post(&self, call: Call<Hook>, answer_bytes: usize) -> Result<Answer, Failure> {
        let body = call.text("id", &self.courier.name()).text("node", &self.courier.node).finish();
        let answer = self.courier.post(&self.client.with_answer_bytes(answer_bytes), body).await?;
        if !answer.status.is_success() {
            return Err(Failure::Status(answer.status));
        }
        Ok(Answer::parse(answer.status, &answer.body)?)
    }

    /// Does something with the breaker, and shows how it stands.
    fn judge<T>(&self, with: impl FnOnce(&mut Breaker) -> T) -> T {
        let mut breaker = self.breaker.lock().unwrap_or_else(PoisonError::into_inner);
        let result = with(&mut breaker);
        self.courier.metrics.backend_breaker.set(match breaker.state() {
            State::Closed => 0,
            State::HalfOpen => 1,
            State::Open { .. } => 2,
        });
        result
    }

    fn note_failure(&self, hook: Hook, failure: &Failure) {
        self.courier.metrics.backend_calls.of(hook, failure.result()).inc();
        let (hook, hint) = (hook.as_str(), failure.hint());
        // Calls that were never sent have a rate limit of their own, so that they cannot hide the cause.
        if matches!(failure, Failure::Overloaded | Failure::BreakerOpen) {
            warn_limited!(hook, why = %failure, hint, "a hook call was not sent");
        } else {
            warn_limited!(hook, why = %excerpt(failure), hint, "a hook call failed");
        }
    }
}
