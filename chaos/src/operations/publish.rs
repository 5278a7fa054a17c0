//! Publishes the initial history (the *fill*) as fast as possible, and then a steady load while nodes are stopped and
//! started.
//!
//! Invariants: each room belongs to one worker, which sends the room's next message only after the previous one is
//! acknowledged; a message is sent again with the same `id` until it is acknowledged.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use serde::Deserialize;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep};

use super::api::{self, Api, RETRY_PAUSE};
use super::ledger::Ledger;
use super::workload::Workload;

/// The event name of every message.
pub(super) const EVENT: &str = "m";
const WORKERS: usize = 4;
/// Limits of one batch request while the initial history is published.
const BATCH_CALLS: usize = 250;
const BATCH_BYTES: usize = 1 << 20;
/// Under steady load, each worker sends this many messages and then pauses: together at most 100 messages a second.
const LOAD_CALLS: usize = 2;
const LOAD_PAUSE: Duration = Duration::from_millis(80);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a publish is retried. A node deduplicates by `id` for two minutes, so a later retry could legitimately be
/// stored twice.
const RETRY_LIMIT: Duration = Duration::from_secs(100);

/// The reply to one publish: a position or a refusal.
#[derive(Deserialize)]
struct Reply {
    epoch: Option<String>,
    offset: Option<u64>,
    #[serde(default)]
    code: String,
    #[serde(default)]
    message: String,
}

/// Publishes the workload and records it in the ledger.
pub(super) struct Publisher<'a> {
    api: &'a Api,
    workload: &'a Workload,
    ledger: &'a RefCell<Ledger>,
    /// A deletion excludes publishes, so that the ledger knows which messages it covers.
    turn: RwLock<()>,
}

impl<'a> Publisher<'a> {
    pub(super) fn new(api: &'a Api, workload: &'a Workload, ledger: &'a RefCell<Ledger>) -> Publisher<'a> {
        Publisher { api, workload, ledger, turn: RwLock::new(()) }
    }

    /// Publishes the initial history as fast as the cluster accepts it.
    pub(super) async fn fill(&self) -> Result<()> {
        let workload = self.workload;
        let calls = (BATCH_BYTES / workload.body_bytes()).clamp(1, BATCH_CALLS);
        let worker = |first: usize| async move {
            for sequence in 0..workload.fill_messages().div_ceil(workload.rooms()) {
                let rooms = (first..workload.rooms()).step_by(WORKERS);
                let rooms: Vec<usize> = rooms.filter(|room| workload.is_fill(*room, sequence)).collect();
                for rooms in rooms.chunks(calls) {
                    self.publish(rooms).await?;
                }
            }
            Ok(())
        };
        try_join_all((0..WORKERS).map(worker)).await.map(drop)
    }

    /// Publishes steadily until `stop` is set and every message is acknowledged. The second half of the rooms gets
    /// nothing, so that the trial also covers idle rooms.
    pub(super) async fn load(&self, stop: &Cell<bool>) -> Result<()> {
        let worker = |first: usize| async move {
            let rooms: Vec<usize> = (first..self.workload.rooms().div_ceil(2)).step_by(WORKERS).collect();
            for rooms in rooms.chunks(LOAD_CALLS).cycle().take_while(|_| !stop.get()) {
                self.publish(rooms).await?;
                sleep(LOAD_PAUSE).await;
            }
            Ok(())
        };
        try_join_all((0..WORKERS).map(worker)).await.map(drop)
    }

    /// Deletes the history of the rooms.
    pub(super) async fn delete(&self, rooms: impl Iterator<Item = usize>) -> Result<()> {
        let _turn = self.turn.write().await;
        let delete = |room| async move {
            self.api.call(&format!(r#"{{"method":"forget","params":{{"room":"r{room}"}}}}"#), RETRY_LIMIT).await?;
            self.ledger.borrow_mut().delete(room);
            Ok(())
        };
        try_join_all(rooms.map(delete)).await.map(drop)
    }

    /// Publishes the next message of each room, and returns when all are acknowledged.
    async fn publish(&self, rooms: &[usize]) -> Result<()> {
        let _turn = self.turn.read().await;
        let began = Instant::now();
        let mut pending = rooms.to_vec();
        loop {
            let calls: Vec<String> = pending.iter().map(|room| self.call(*room)).collect();
            let reply = self.api.batch(&calls, REQUEST_TIMEOUT).await;
            let cause = match reply.and_then(|body| Ok(serde_json::from_str(&body)?)) {
                Ok(replies) => self.record(&mut pending, replies)?,
                Err(error) => format!("{error:#}"),
            };
            let Some(room) = pending.first() else { return Ok(()) };
            if began.elapsed() > RETRY_LIMIT {
                bail!("a publish to room r{room} was not acknowledged in {RETRY_LIMIT:?}: {cause}");
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn call(&self, room: usize) -> String {
        let sequence = self.ledger.borrow_mut().send(room);
        let body = self.workload.body(room, sequence);
        format!(
            r#"{{"method":"publish","params":{{"room":"r{room}","id":"{sequence}","event":"{EVENT}","args":[{sequence},"{body}"]}}}}"#
        )
    }

    /// Records the acknowledgements and leaves the other rooms in `pending`; returns the last temporary refusal.
    fn record(&self, pending: &mut Vec<usize>, replies: Vec<Reply>) -> Result<String> {
        ensure!(replies.len() == pending.len(), "{} publishes got {} replies", pending.len(), replies.len());
        let mut cause = String::new();
        for (room, Reply { epoch, offset, code, message }) in std::mem::take(pending).into_iter().zip(replies) {
            if let Some((epoch, offset)) = epoch.zip(offset) {
                self.ledger.borrow_mut().acknowledge(room, &epoch, offset);
            } else {
                cause = format!("{code}: {message}");
                ensure!(api::is_temporary(&code), "a publish to room r{room} got no position: {cause}");
                pending.push(room);
            }
        }
        Ok(cause)
    }
}
