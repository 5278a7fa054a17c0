//! Sends queued webhook events in batches, one request at a time, and keeps an event that the backend rejects from
//! blocking the rest.
//!
//! A failed batch is retried in order for as long as the backend seems to be down. If the backend accepts an empty
//! batch but not this one, the batch is halved until the responsible event is alone. That event is dropped if the
//! status is final (400, 413, 415, 422). Otherwise it is *deferred*: retried from time to time, out of order, while
//! later events go ahead. If the backend rejects the empty batch with a final status too, the search still runs, but
//! the event is only deferred.

use std::{collections::VecDeque, sync::atomic::Ordering, time::Duration};

use http::StatusCode;
use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, sleep, sleep_until},
};

use super::Webhooks;
use crate::{
    logging::log_limit::{excerpt, warn_limited},
    metrics::{Label as _, WebhookResult},
    net::http_client::{Client, HttpError},
    shard::export::Event,
};

/// The most events in one request.
const BATCH_EVENTS_MAX: usize = 100;
/// The most bytes of events in one request, unless it has a single event. Express accepts 100 KiB by default.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// The number of failed attempts after which a batch is bisected to find an event that the backend rejects. A final
/// status (`Rejection::is_final`) does not wait for this.
const ATTEMPTS_BEFORE_SEARCH: u32 = 3;
/// How often the backend must reject even an empty batch with a final status before the failing batch is bisected
/// anyway. Waiting keeps events in order through a brief backend fault.
const REJECTED_PROBES_BEFORE_SEARCH: u32 = 5;
/// The most bytes of rejected events that wait for a retry; beyond that the oldest is dropped. This is half of the
/// queue's budget.
const DEFERRED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The pause after a failure doubles from the first value up to the second.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));

/// Why the backend did not accept a request.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error(transparent)]
    Http(HttpError),
    #[error("HTTP status {0}")]
    Status(StatusCode),
    /// The backend returned a non-retryable status for an empty batch too, so the events may not be the cause.
    #[error("HTTP status {0}, and an empty batch is rejected too")]
    Inconclusive(StatusCode),
}

impl Rejection {
    fn has_status(&self, statuses: &[u16]) -> bool {
        matches!(self, Rejection::Status(status) if statuses.contains(&status.as_u16()))
    }

    /// Whether the same body would be rejected again.
    fn is_final(&self) -> bool {
        self.has_status(&[400, 413, 415, 422])
    }

    /// Whether the backend is unreachable or overloaded, so that the body is not the cause.
    fn is_outage(&self) -> bool {
        matches!(self, Rejection::Http(HttpError::Unreachable(_))) || self.has_status(&[429, 503])
    }
}

/// The task that delivers a node's events.
pub(super) struct Delivery<'w> {
    webhooks: &'w Webhooks,
    client: Client,
    /// The current size limit of a batch. It starts at `BATCH_BYTES_MAX`, and shrinks when the backend replies 413.
    batch_bytes: usize,
    deferred: VecDeque<Event>,
    deferred_bytes: usize,
    /// When the oldest deferred event is retried, and the pause before that.
    deferred_retry: (Instant, Duration),
}

impl<'w> Delivery<'w> {
    pub(super) fn new(webhooks: &'w Webhooks, client: Client) -> Delivery<'w> {
        let (deferred, deferred_retry) = (VecDeque::new(), (Instant::now(), RETRY.0));
        Delivery { webhooks, client, batch_bytes: BATCH_BYTES_MAX, deferred, deferred_bytes: 0, deferred_retry }
    }

    /// Runs until the queue is closed.
    pub(super) async fn run(mut self, mut queue: UnboundedReceiver<Event>) {
        let mut events = Vec::new();
        loop {
            tokio::select! {
                count = queue.recv_many(&mut events, BATCH_EVENTS_MAX) => {
                    if count == 0 {
                        return;
                    }
                    self.webhooks.backup.wait_replicated().await;
                    self.deliver(events.drain(..).collect()).await;
                }
                () = sleep_until(self.deferred_retry.0), if !self.deferred.is_empty() => self.retry_deferred().await,
            }
        }
    }

    /// Sends the events in batches, and returns when each is delivered, dropped or set aside for a later retry.
    async fn deliver(&mut self, mut events: VecDeque<Event>) {
        // While bisecting a rejected batch, the first `suspects` events include one that the backend rejects. Otherwise
        // 0.
        let mut suspects = 0;
        while !events.is_empty() {
            let mut bytes = 0;
            let fitting = events.iter().take_while(|event| {
                bytes += event.call.weight();
                bytes <= self.batch_bytes
            });
            let most = if suspects > 0 { suspects / 2 } else { usize::MAX };
            let count = fitting.take(most).count().max(1);
            let batch = &events.make_contiguous()[..count];
            match self.send_with_retries(batch, suspects > 0).await {
                Ok(()) => {
                    events.drain(..count).for_each(|event| self.webhooks.retire(&event, WebhookResult::Delivered));
                    suspects = suspects.saturating_sub(count);
                }
                Err(why) if count > 1 && why.has_status(&[413]) => {
                    self.batch_bytes = batch.iter().map(|event| event.call.weight()).sum::<usize>() / 2;
                    tracing::warn!(
                        bytes = self.batch_bytes,
                        "backend.webhooks.url replied 413; sending smaller batches"
                    );
                }
                Err(_) if count > 1 => suspects = count,
                Err(why) => {
                    suspects = 0;
                    events.pop_front().into_iter().for_each(|event| self.set_aside(event, &why));
                }
            }
        }
    }

    /// Sends a batch until it is accepted, or until its content has turned out to be the cause of the failures.
    async fn send_with_retries(&self, batch: &[Event], suspected: bool) -> Result<(), Rejection> {
        let (mut pause, mut attempts, mut backend_works) = (RETRY.0, 0_u32, false);
        let mut rejected_probes = 0;
        loop {
            let Err(why) = self.send(batch).await else { return Ok(()) };
            attempts = attempts.saturating_add(1);
            if why.has_status(&[413]) || (backend_works && !why.is_outage()) {
                return Err(why);
            }
            let suspicious = !why.is_outage() && (suspected || why.is_final() || attempts >= ATTEMPTS_BEFORE_SEARCH);
            // Test the backend with an empty batch. If that succeeds, retry the real batch once more, because the
            // backend may have only just recovered.
            let probe = if suspicious { Some(self.send(&[]).await) } else { None };
            backend_works = matches!(probe, Some(Ok(())));
            if let (Rejection::Status(status), Some(Err(probe))) = (&why, &probe)
                && why.is_final()
                && probe.is_final()
            {
                rejected_probes += 1;
                if suspected || rejected_probes >= REJECTED_PROBES_BEFORE_SEARCH {
                    return Err(Rejection::Inconclusive(*status));
                }
            }
            if !backend_works {
                let why = excerpt(&why);
                warn_limited!(events = batch.len(), %why, retry_in = ?pause, "backend.webhooks.url did not accept a batch");
                sleep(pause).await;
                pause = (pause * 2).min(RETRY.1);
            }
        }
    }

    /// Handles an event that the backend rejected in a batch of one: drops it, or keeps it for a later retry.
    fn set_aside(&mut self, event: Event, why: &Rejection) {
        if why.is_final() || event.call.weight() > DEFERRED_BYTES_MAX {
            return self.drop_event(&event, &excerpt(why));
        }
        let (kind, why) = (event.call.kind.as_str(), excerpt(why));
        warn_limited!(kind, %why, "backend.webhooks.url fails on one event; later events go first, and it is retried");
        if self.deferred.is_empty() {
            self.deferred_retry = (Instant::now() + RETRY.0, RETRY.0);
        }
        self.deferred_bytes += event.call.weight();
        self.deferred.push_back(event);
        while self.deferred_bytes > DEFERRED_BYTES_MAX
            && let Some(oldest) = self.pop_deferred()
        {
            self.drop_event(&oldest, "more than 8 MiB of rejected events are waiting for a retry");
        }
    }

    async fn retry_deferred(&mut self) {
        let Some(event) = self.pop_deferred() else { return };
        if self.send(std::slice::from_ref(&event)).await.is_ok() {
            self.deferred_retry = (Instant::now(), RETRY.0);
            return self.webhooks.retire(&event, WebhookResult::Delivered);
        }
        let pause = (self.deferred_retry.1 * 2).min(RETRY.1);
        self.deferred_retry = (Instant::now() + pause, pause);
        self.deferred_bytes += event.call.weight();
        self.deferred.push_back(event);
    }

    fn pop_deferred(&mut self) -> Option<Event> {
        self.deferred.pop_front().inspect(|event| self.deferred_bytes -= event.call.weight())
    }

    fn drop_event(&self, event: &Event, why: &str) {
        let (kind, bytes) = (event.call.kind.as_str(), event.call.weight());
        warn_limited!(kind, bytes, why, "dropping a webhook event that backend.webhooks.url rejects");
        self.webhooks.lost.fetch_add(1, Ordering::Relaxed);
        self.webhooks.retire(event, WebhookResult::Lost);
    }

    /// Posts a batch once, together with the number of lost events.
    async fn send(&self, batch: &[Event]) -> Result<(), Rejection> {
        let Webhooks { sender: courier, lost, .. } = self.webhooks;
        let reported = lost.load(Ordering::Relaxed);
        let mut body = String::with_capacity(batch.iter().map(|event| event.call.weight() + 2).sum::<usize>() + 64);
        body.push_str(r#"{"events":["#);
        for (at, event) in batch.iter().enumerate() {
            body.push_str(if at == 0 { "" } else { "," });
            event.call.append_to(&mut body);
        }
        body.push_str(&format!(r#"],"lost":{reported}}}"#));
        // A large event gets one more second per MiB.
        let client = self.client.with_extra_time(Duration::from_secs(body.len() as u64 >> 20));
        let why = match courier.post(&client, body).await {
            Ok(response) if !response.status.is_success() => Rejection::Status(response.status),
            // Only a 2xx response can be too long, and its body does not matter.
            Ok(_) | Err(HttpError::TooLong(_)) => {
                lost.fetch_sub(reported, Ordering::Relaxed);
                return Ok(());
            }
            Err(error) => Rejection::Http(error),
        };
        courier.metrics.webhook_events.of(WebhookResult::Failed).inc_by(batch.len() as u64);
        Err(why)
    }
}
