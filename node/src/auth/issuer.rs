//! Fetches the keys that the issuer of tokens publishes at a URL (`auth.jwt.jwks`).
//!
//! - One task fetches, so there is at most one request at a time, and only to the configured URL.
//! - A client whose token names an unknown key waits for the next fetch. It can bring that fetch forward, but no closer
//!   than [`PAUSE`] to the previous one.
//! - A failed fetch keeps the known keys and is retried with backoff.

use std::{sync::Arc, time::Duration};

use http::{HeaderMap, StatusCode};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{sleep, timeout},
};

use super::{Authenticator, BadToken};
use crate::{
    config::{
        Algorithm, Url,
        token_keys::{Keys, LoadedKeys},
    },
    metrics::ReloadResult,
    net::http_client::{Client, Limits},
};

/// How often the key set is fetched.
const REFRESH: Duration = Duration::from_secs(300);
/// The minimum interval between fetches that clients trigger.
const PAUSE: Duration = Duration::from_secs(5);
/// The first wait after a failure. It doubles up to `REFRESH`.
const RETRY: Duration = Duration::from_secs(1);
/// How long startup waits for the first key set before serving clients without it.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 1 << 20, concurrency: 1 };
/// How long a client waits for a key fetch. A fetch in progress, `PAUSE` and the next fetch together take at most 15
/// seconds.
const WAIT_MAX: Duration = Duration::from_secs(16);
/// The total memory that clients waiting for a key fetch may hold, in bytes.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The estimated memory of a waiting client, excluding its credentials.
const WAITER_BYTES: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Issuer {
    client: Client,
    /// Notified when a client needs a fetch.
    needed: Notify,
    progress: watch::Sender<Progress>,
    waiting_bytes: Arc<Semaphore>,
}

/// Counts fetches, so that a client can wait for one that started after it arrived.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    started: u64,
    finished: u64,
    /// The sequence number of the last successful fetch.
    succeeded: u64,
}

impl Issuer {
    /// Creates the client for the issuer's URL. Sends no request yet.
    pub(crate) fn new(url: &Url) -> Result<Issuer, String> {
        Ok(Issuer {
            client: Client::new(url, None, LIMITS)?,
            needed: Notify::new(),
            progress: watch::Sender::default(),
            waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        })
    }

    /// Fetches the issuer's current keys.
    ///
    /// # Errors
    /// A message that explains why no usable keys were obtained.
    pub(crate) async fn keys(&self, algorithm: Algorithm) -> Result<Keys, String> {
        self.fetch(algorithm).await?.complete()
    }

    async fn fetch(&self, algorithm: Algorithm) -> Result<LoadedKeys, String> {
        let response = self.client.get(HeaderMap::new()).await.map_err(|error| format!("auth.jwt.jwks: {error}"))?;
        if response.status != StatusCode::OK {
            return Err(format!("auth.jwt.jwks returned HTTP status {}", response.status));
        }
        LoadedKeys::in_set(&response.body, algorithm, "auth.jwt.jwks")
    }

    /// Requests a fetch at once and returns a future for its end. The caller holds `bytes` of memory while it waits.
    ///
    /// The future fails if the fetch does, or if too many clients are waiting: the token may be valid, so its client
    /// should retry.
    pub(super) fn refetch(&self, bytes: usize) -> impl Future<Output = Result<(), BadToken>> + use<> {
        let weight = u32::try_from(bytes + WAITER_BYTES).unwrap_or(u32::MAX);
        let permit = self.waiting_bytes.clone().try_acquire_many_owned(weight);
        let mut progress = self.progress.subscribe();
        let next = progress.borrow().started + 1;
        self.needed.notify_one();
        async move {
            let _permit = permit.map_err(|_| BadToken::NoKeys)?;
            let finished = timeout(WAIT_MAX, progress.wait_for(|progress| progress.finished >= next)).await;
            let fetched = finished.is_ok_and(|progress| progress.is_ok_and(|progress| progress.succeeded >= next));
            if fetched { Ok(()) } else { Err(BadToken::NoKeys) }
        }
    }
}

/// Keeps the node's keys equal to the issuer's. Never returns.
pub(super) async fn refresh_keys(authenticator: &Authenticator, issuer: &Issuer) {
    let reloads = &authenticator.metrics.token_key_reloads;
    let mut wait = RETRY;
    loop {
        let algorithm = authenticator.auth.load().jwt.algorithm;
        issuer.progress.send_modify(|progress| progress.started += 1);
        match issuer.fetch(algorithm).await {
            Ok(found) => {
                wait = REFRESH;
                if authenticator.replace_keys(found) {
                    reloads.of(ReloadResult::Replaced).inc();
                    tracing::info!("the token issuer's keys have changed");
                }
                issuer.progress.send_modify(|progress| progress.succeeded = progress.started);
            }
            Err(error) => {
                reloads.of(ReloadResult::Refused).inc();
                wait = if wait == REFRESH { RETRY } else { REFRESH.min(wait * 2) };
                tracing::error!(%error, again = ?wait, "could not fetch the token issuer's keys; the known keys stay in use");
            }
        }
        issuer.progress.send_modify(|progress| progress.finished = progress.started);
        sleep(wait.min(PAUSE)).await;
        // Wait until the next fetch is due or a client needs one.
        let _ = timeout(wait.saturating_sub(PAUSE), issuer.needed.notified()).await;
    }
}

/// Waits until the issuer's keys have been fetched, for at most `FIRST_FETCH_TIMEOUT`.
pub(crate) async fn wait_for_first_keys(authenticator: &Authenticator) {
    let fetched = timeout(FIRST_FETCH_TIMEOUT, async {
        while authenticator.lacks_keys() {
            sleep(Duration::from_millis(20)).await;
        }
    });
    if fetched.await.is_err() {
        tracing::error!(
            "serving without the token issuer's keys: clients with a token are refused until they are fetched"
        );
    }
}
