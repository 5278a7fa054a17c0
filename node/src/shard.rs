//! One thread's share of the clients and rooms. [`Shard`] is the handle through which the thread's tasks use it.
//!
//! - `gateway` is the state machine: it takes client input and `message`s from other threads, and runs in turns.
//! - `handler` is the API for application code. It depends on `gateway`, and `gateway` on it: the gateway calls the
//!   handler, and the handler's `Socket` borrows the gateway.
//! - Per connection: `connection`, `client_limiter`, `recovery`, `poll_reply`, and for WebSockets `outbox`,
//!   `ws_writer`, `tcp` and `raw_socket`.
//! - Per room: `room` and `listeners`.
//! - Beyond the shard: `context`, `commands`, `forwarded`, `export`, `counters`.
//!
//! Invariants:
//! - The gateway is never borrowed across an await.
//! - Every input through `with` wakes the turn loop.
//! - Every task that has work to finish is on one tracker, and ends with the shard.

pub(crate) mod client_limiter;
pub(crate) mod commands;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod counters;
pub(crate) mod export;
pub(crate) mod forwarded;
pub(crate) mod gateway;
pub mod handler;
pub(crate) mod listeners;
pub(crate) mod message;
pub(crate) mod outbox;
pub(crate) mod poll_reply;
pub(crate) mod raw_socket;
pub(crate) mod recovery;
pub(crate) mod room;
pub(crate) mod tcp;
pub(crate) mod ws_writer;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use mesh::slot::Slots;
use tokio::sync::Notify;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    shard::{
        context::Context,
        gateway::{Gateway, Task},
        message::Message,
    },
    util::conn_key::ConnKey,
};

/// What is read from a client at once.
const SCRATCH_BYTES: usize = 16 * 1024;
/// What a message weighs in the store beyond its own bytes, at most.
const RECORD_BYTES: usize = 512;
/// What clients may say between two turns before each that says more waits for the next: a few of them could keep the others
/// waiting for as long as they like.
const TURN_BYTES: usize = 1024 * 1024;

/// See the module.
pub(crate) struct Shard {
    number: u8,
    context: Arc<Context>,
    gateway: RefCell<Gateway>,
    wake: Notify,
    scratch: RefCell<Vec<u8>>,
    /// Bytes that clients said since the last turn.
    heard: Cell<usize>,
    tasks: TaskTracker,
    /// Cancelled when the shard's tasks must end.
    end: CancellationToken,
}

impl Shard {
    /// A shard without connections; its tasks end when `end` is cancelled.
    pub(crate) fn new(number: u8, context: Arc<Context>, slots: Slots, end: CancellationToken) -> Rc<Shard> {
        Rc::new(Shard {
            number,
            gateway: RefCell::new(Gateway::new(context.clone(), number, slots)),
            context,
            wake: Notify::new(),
            scratch: RefCell::new(vec![0; SCRATCH_BYTES]),
            heard: Cell::new(0),
            tasks: TaskTracker::new(),
            end,
        })
    }

    /// This shard's number.
    pub(crate) fn number(&self) -> u8 {
        self.number
    }

    /// What all shards share.
    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Gives the gateway one input. Never call it from inside itself.
    pub(crate) fn with<T>(&self, input: impl FnOnce(&mut Gateway) -> T) -> T {
        let mut gateway = self.gateway.borrow_mut();
        gateway.begin_input(self.heard.get());
        let result = input(&mut gateway);
        self.wake.notify_one();
        result
    }

    /// Bytes that the next message of a connection may have. Never call it from inside the gateway.
    pub(crate) fn message_max(&self, key: ConnKey) -> usize {
        let gateway = self.gateway.borrow();
        gateway.clients().message_max(gateway.env(), key)
    }

    /// Reports that more of a long WebSocket message has arrived. It causes no turn. Never call it from inside the gateway.
    pub(crate) fn note_progress(&self, key: ConnKey, now: Instant) {
        self.gateway.borrow_mut().handle_websocket_progress(key, now);
    }

    /// Gives the gateway a message of a client, which has so many bytes; one that comes too late is refused, and costs no turn.
    /// Never call it from inside itself.
    pub(crate) fn hear(&self, bytes: usize, late: bool, message: impl FnOnce(&mut Gateway)) {
        self.with(|gateway| {
            gateway.pending_mut().set_late(late);
            message(gateway);
            gateway.pending_mut().set_late(false);
        });
        // Counted afterwards, so that a message larger than the store's queue is not refused for its own size.
        if !late {
            self.heard.set(self.heard.get() + bytes + RECORD_BYTES);
        }
    }

    /// Whether a turn is due before clients say more.
    pub(crate) fn has_heard_enough(&self) -> bool {
        self.heard.get() >= TURN_BYTES
    }

    /// Ends a turn; what it returns has to be started.
    pub(crate) fn turn(&self, now: Instant) -> Vec<Task> {
        self.heard.set(0);
        self.gateway.borrow_mut().turn(now)
    }

    /// Completes after an input. Cancel safe.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Whether the last turn left something for the next, which is due as soon as the thread has looked for news.
    pub(crate) fn has_more(&self) -> bool {
        self.gateway.borrow().has_more()
    }

    /// When the next turn has to happen even if nothing arrives.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.gateway.borrow().poll_timeout()
    }

    /// Says something to a shard, which may be this one.
    ///
    /// This shard too is told through its mailbox: a client's requests may come over several shards, and what one of them
    /// said first must be heard first.
    pub(crate) fn tell(&self, shard: u8, message: Message) {
        if let Some(mailbox) = self.context.shards.get(usize::from(shard)) {
            mailbox.send(message);
        }
    }

    /// Runs a task of this shard until it ends or the shard does.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let end = self.end.clone();
        self.tasks.spawn_local(async move {
            tokio::select! {
                () = end.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Runs a task that only waits for a client, and is dropped where it stands when the thread ends. There are thousands:
    /// one costs no more than itself.
    #[expect(clippy::disallowed_methods, reason = "a stop has nothing to wait for")]
    pub(crate) fn attend(&self, task: impl Future<Output = ()> + 'static) {
        tokio::task::spawn_local(task);
    }

    /// Lends a buffer that the thread's tasks share: what is in it means nothing afterwards. Never call it from inside
    /// itself.
    pub(crate) fn with_scratch<T>(&self, work: impl FnOnce(&mut [u8]) -> T) -> T {
        work(&mut self.scratch.borrow_mut())
    }

    /// Completes when the shard has to end. Cancel safe.
    pub(crate) async fn ending(&self) {
        self.end.cancelled().await;
    }

    /// Waits until every task has ended.
    pub(crate) async fn tasks_ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
