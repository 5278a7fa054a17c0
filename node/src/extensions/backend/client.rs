//! Signs and posts requests to the backend, and generates their unique ids.
//!
//! Invariant: this work runs on its own thread, so shards neither sign requests nor wait for them.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use tokio::{runtime::Handle, task::JoinHandle};
use tokio_util::task::TaskTracker;

use super::secret::Secret;
use crate::{
    config::NodeConfig,
    files::file_watch,
    metrics::Metrics,
    net::http_client::{Client, HttpError, HttpResponse},
    runtime::{self, clock},
    state::health::Health,
};

/// The signing secret and the runtime that hook calls and webhooks share.
pub(super) struct BackendClient {
    secret: Secret,
    pub(super) node: String,
    generation: u64,
    id_counter: AtomicU64,
    runtime: Handle,
    tasks: TaskTracker,
    pub(super) metrics: Arc<Metrics>,
}

impl BackendClient {
    /// Starts the backend thread. `None` if no secret is configured, in which case there is no backend.
    ///
    /// # Errors
    /// A message that explains why the secret is unusable or the thread could not start.
    pub(super) fn start(
        config: &NodeConfig,
        generation: u64,
        metrics: &Arc<Metrics>,
        health: Arc<Health>,
    ) -> Result<Option<Arc<BackendClient>>, String> {
        let Some(file) = &config.backend.secret_file else { return Ok(None) };
        let runtime = runtime::single_threaded();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let sender = Arc::new(BackendClient {
            secret: Secret::read(file.clone())?,
            node: config.cluster.node.clone(),
            generation,
            id_counter: AtomicU64::new(0),
            runtime: runtime.handle().clone(),
            tasks: TaskTracker::new(),
            metrics: metrics.clone(),
        });
        let watcher = sender.clone();
        let thread = std::thread::Builder::new().name("backend".to_owned());
        let run = move || {
            // Only a panic ends this call, and the panic hook has printed it.
            drop(catch_unwind(AssertUnwindSafe(|| runtime.block_on(watcher.watch_secret()))));
            health.note_ended_thread("backend");
        };
        thread.spawn(run).map_err(|error| error.to_string())?;
        Ok(Some(sender))
    }

    /// Runs a task on the backend thread. The task continues even if its handle is dropped.
    pub(super) fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.tasks.spawn_on(task, &self.runtime)
    }

    /// Generates a cluster-wide unique id, by which the backend can detect duplicates.
    pub(super) fn next_id(&self) -> String {
        format!("{}-{}-{}", self.node, self.generation, self.id_counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Signs a body and posts it.
    pub(super) async fn post(&self, to: &Client, body: String) -> Result<HttpResponse, HttpError> {
        let signature = self.secret.sign(clock::wall_ms() / 1_000, body.as_bytes());
        to.post(signature, Bytes::from(body)).await
    }

    /// Reloads the secret whenever its files change. Never returns.
    async fn watch_secret(&self) {
        let reloads = &self.metrics.backend_secret_reloads;
        file_watch::watch("the secret of the backend", reloads, async || self.secret.reload()).await;
    }
}
