//! Webhooks: reports events to the backend asynchronously and in batches.
//!
//! Invariants:
//! - A socket is reported only once the backup node knows it too, so that its disconnect is reported even if this node
//!   fails (`SocketBackup`).
//! - A queued event is retried until the backend replies with a 2xx, unless the backend rejects that very event
//!   (`Delivery`). Its `id` identifies a duplicate.
//! - The events of one node are sent in the order in which they were queued, one request at a time.
//! - The queue is bounded in bytes (`Budget`). An event that does not fit is dropped, and the next request reports how
//!   many were.

mod delivery;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
    vec::Drain,
};

use bytestring::ByteString;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{BackendClient, backup_node::PeerBackups, budget::Budget, socket_backup::SocketBackup};
use crate::{
    config::{EnumSet, NodeConfig},
    logging::log_limit::warn_limited,
    metrics::{Webhook, WebhookResult},
    net::http_client::{Client, Limits},
    runtime::clock,
    shard::export::{Call, Event, WebhookSink},
};
use delivery::Delivery;

/// How long the backend has to respond to a webhook request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a webhook response. The body is ignored.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

pub(crate) struct Webhooks {
    wanted: EnumSet<Webhook>,
    sender: Arc<BackendClient>,
    queue: mpsc::UnboundedSender<Event>,
    pub(super) backup: SocketBackup,
    pub(super) peer_backups: PeerBackups,
    /// The bytes of the events that are not yet delivered.
    budget: Budget,
    /// The number of dropped events that have not yet been reported to the backend.
    lost: AtomicU64,
}

impl Webhooks {
    pub(super) fn start(config: &NodeConfig, sender: &Arc<BackendClient>) -> Result<Option<Arc<Webhooks>>, String> {
        let (backend, webhooks) = (&config.backend, &config.backend.webhooks);
        let Some(url) = &webhooks.url else { return Ok(None) };
        let limits = Limits { timeout: REQUEST_TIMEOUT, response_bytes: RESPONSE_BYTES_MAX, concurrency: 1 };
        let client =
            Client::new(url, backend.ca_file.as_deref(), limits).map_err(|why| format!("backend.ca_file: {why}"))?;
        let (queue, events) = mpsc::unbounded_channel();
        let webhooks = Arc::new(Webhooks {
            wanted: webhooks.events.clone(),
            sender: sender.clone(),
            queue,
            backup: SocketBackup::default(),
            peer_backups: PeerBackups::default(),
            budget: Budget::default(),
            lost: AtomicU64::new(0),
        });
        let deliverer = webhooks.clone();
        sender.spawn(async move { Delivery::new(&deliverer, client).run(events).await });
        Ok(Some(webhooks))
    }

    /// Queues events, dropping those that exceed the budget.
    pub(super) fn enqueue(&self, events: impl Iterator<Item = Event>) {
        for event in events {
            if self.budget.reserve(event.call.weight()) {
                // The receiver lives as long as the process.
                let _ = self.queue.send(event);
                continue;
            }
            warn_limited!("the webhook queue is full because backend.webhooks.url is not keeping up; dropping events");
            self.lost.fetch_add(1, Ordering::Relaxed);
            self.sender.metrics.webhook_events.of(WebhookResult::Lost).inc();
            self.backup.remove(event.disconnect_of.iter());
        }
        self.update_gauge();
    }

    /// Waits until all queued events are delivered, for at most `time_limit`.
    pub(crate) async fn finish(&self, time_limit: Duration) {
        let until = Instant::now() + time_limit;
        while self.budget.used() > 0 && Instant::now() < until {
            sleep(Duration::from_millis(20)).await;
        }
        if self.budget.used() > 0 {
            tracing::warn!(
                bytes = self.budget.used(),
                "stopping with events that backend.webhooks.url has not accepted"
            );
        }
        // Update the backup node, so that it does not report the delivered disconnects again.
        self.backup.wait_replicated().await;
    }

    /// Accounts for a queued event that was delivered or dropped.
    fn retire(&self, event: &Event, result: WebhookResult) {
        if event.disconnect_of.is_some() {
            self.backup.remove(event.disconnect_of.iter());
        }
        self.sender.metrics.webhook_events.of(result).inc();
        self.budget.release(event.call.weight());
        self.update_gauge();
    }

    fn update_gauge(&self) {
        let waiting = i64::try_from(self.budget.used()).unwrap_or(i64::MAX);
        self.sender.metrics.webhook_waiting_bytes.set(waiting);
    }
}

impl WebhookSink for Webhooks {
    fn wants(&self, kind: Webhook) -> bool {
        self.wanted.has(kind)
    }

    fn expect_end(&self, socket: &ByteString, namespace: &ByteString, user: Option<&str>) {
        if self.wants(Webhook::Disconnected) {
            self.backup.add(socket, namespace, user);
        }
    }

    fn event(&self, kind: Webhook, namespace: &str, id: Option<&str>) -> Call<Webhook> {
        let id = id.map_or_else(|| self.sender.next_id(), str::to_owned);
        let event = Call::new(kind, namespace).text("id", &id).text("node", &self.sender.node);
        event.json("time_ms", &clock::wall_ms().to_string())
    }

    fn tell(&self, events: Drain<'_, Event>) {
        self.enqueue(events);
    }
}
