//! One thread's share of the clients and rooms. [`Shard`] is the handle through which the thread's tasks use it.
//!
//! The folders, lowest first. Those before `gateway` own their state, and never name the gateway.
//!
//! | Folder | Job |
//! |---|---|
//! | `transport` | TCP streams, compression and polling responses |
//! | `room` | The local members of each room, and its logs of encoded frames |
//! | `handler` | The API for application code. It reaches the gateway only through the traits in `handler::host` |
//! | `recovery` | Sessions, their records, and the decision whether one can be recovered |
//! | `connection` | The connections with their sockets, input limits and output |
//! | `delivery` | Finds the recipients of a message, and writes it to them |
//! | `online` | Sends the workers an event when a user comes online or goes offline |
//! | `workers` | Worker mode. It reaches the gateway only through the trait in `workers::host` |
//! | `gateway` | The state machine that composes these: it takes client input and `message`s, and runs in turns |
//!
//! - Shared by the folders: `env`, `audience`, `socket_ref`, `disconnect`, `emit_error` and `counters`.
//! - Between threads and nodes: `context`, `message`, `commands`, `cluster_commands`, `room_users`, `export`,
//!   `survey` and `stored_history`.
//! - `session_moves` has the new sessions that may still move to another node.
//! - `recovery_task` drives a recovery in `gateway` or `workers` through the [`Shard`], and `key_task` a wait for routing keys.
//!
//! Invariants:
//! - The gateway is never borrowed across an await.
//! - Every input through `with` wakes the turn loop.
//! - Every task that has work to finish is on one tracker, and ends with the shard.

pub(crate) mod audience;
pub(crate) mod cluster_commands;
pub(crate) mod commands;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod counters;
pub(crate) mod delivery;
pub(crate) mod disconnect;
pub(crate) mod emit_error;
pub(crate) mod env;
pub(crate) mod export;
pub(crate) mod gateway;
pub mod handler;
pub(crate) mod key_task;
pub(crate) mod message;
pub(crate) mod online;
pub(crate) mod recovery;
pub(crate) mod recovery_task;
pub(crate) mod room;
pub(crate) mod room_users;
pub(crate) mod session_moves;
pub(crate) mod socket_ref;
pub(crate) mod stored_history;
pub(crate) mod survey;
pub(crate) mod trace;
pub(crate) mod transport;
pub(crate) mod workers;

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Instant,
};

use flate2::Decompress;
use mesh::slot::Slots;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    formats::conn_key::ConnKey,
    shard::{
        context::Context,
        gateway::{Gateway, Task},
        message::Message,
    },
};

/// The size of the buffer for one read from a client.
const SCRATCH_BYTES: usize = 16 * 1024;
/// An upper bound on the store's overhead per message, in bytes.
const RECORD_BYTES: usize = 512;
/// After clients have sent this many bytes in one turn, readers wait for the next turn. Otherwise a few clients could
/// starve the rest.
const TURN_BYTES: usize = 1024 * 1024;

/// One shard: its gateway, and the tasks that run on its thread.
pub(crate) struct Shard {
    number: u8,
    context: Arc<Context>,
    gateway: RefCell<Gateway>,
    /// Whether the gateway has received an input since the last turn.
    has_input: Cell<bool>,
    /// Wakes the turn loop while it waits for an input.
    waiting: Cell<Option<Waker>>,
    scratch: RefCell<Vec<u8>>,
    /// The decompressor for the next compressed message from a client.
    decompressor: Cell<Option<Decompress>>,
    /// Bytes received from clients since the last turn.
    received: Cell<usize>,
    tasks: TaskTracker,
    /// Cancelled when the shard's tasks must end.
    end: CancellationToken,
}

impl Shard {
    /// Creates a shard without connections. Its tasks end when `end` is cancelled.
    pub(crate) fn new(number: u8, context: Arc<Context>, slots: Slots, end: CancellationToken) -> Rc<Shard> {
        Rc::new(Shard {
            number,
            gateway: RefCell::new(Gateway::new(context.clone(), number, slots)),
            context,
            has_input: Cell::new(false),
            waiting: Cell::new(None),
            scratch: RefCell::new(vec![0; SCRATCH_BYTES]),
            decompressor: Cell::new(None),
            received: Cell::new(0),
            tasks: TaskTracker::new(),
            end,
        })
    }

    pub(crate) fn number(&self) -> u8 {
        self.number
    }

    /// The state that all shards share.
    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Runs one input on the gateway and wakes the turn loop. Not reentrant.
    pub(crate) fn with<T>(&self, input: impl FnOnce(&mut Gateway) -> T) -> T {
        let mut gateway = self.gateway.borrow_mut();
        gateway.begin_input(self.received.get());
        let result = input(&mut gateway);
        self.has_input.set(true);
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
        result
    }

    /// Maximum size in bytes of a connection's next message. Must not be called from inside the gateway.
    pub(crate) fn message_max(&self, key: ConnKey) -> usize {
        let gateway = self.gateway.borrow();
        gateway.clients().message_max(gateway.env(), key)
    }

    /// Records that more of a long WebSocket message has arrived, without waking the event loop. Must not be called
    /// from inside the gateway.
    pub(crate) fn note_progress(&self, key: ConnKey, now: Instant) {
        self.gateway.borrow_mut().handle_websocket_progress(key, now);
    }

    /// Passes a client message of `bytes` bytes to the gateway. If `late` is set, the message's requests are refused
    /// and its bytes do not count toward `TURN_BYTES`. Not reentrant.
    pub(crate) fn receive(&self, bytes: usize, late: bool, message: impl FnOnce(&mut Gateway)) {
        self.with(|gateway| {
            gateway.pending_mut().set_late(late);
            message(gateway);
            gateway.pending_mut().set_late(false);
        });
        // Counted afterwards, so that a message larger than the store's queue is not refused for its own size.
        if !late {
            self.received.set(self.received.get() + bytes + RECORD_BYTES);
        }
    }

    /// Whether readers must wait for a turn before passing on more client input.
    pub(crate) fn needs_turn(&self) -> bool {
        self.received.get() >= TURN_BYTES
    }

    /// Ends a turn and returns the tasks that the caller must start.
    pub(crate) fn turn(&self, now: Instant) -> Vec<Task> {
        self.received.set(0);
        self.has_input.set(false);
        self.gateway.borrow_mut().turn(now)
    }

    /// Waits until the gateway has received an input, or `other` completes. Inputs that the caller passes to the
    /// gateway afterwards do not wake it again.
    pub(crate) async fn wait_for_input(&self, other: impl Future<Output = ()>) {
        let mut other = pin!(other);
        poll_fn(|cx| {
            let polled = if self.has_input.get() { Poll::Ready(()) } else { other.as_mut().poll(cx) };
            self.waiting.set(polled.is_pending().then(|| cx.waker().clone()));
            polled
        })
        .await;
    }

    /// Whether there is work for a turn, so that the next one is due as soon as the thread has checked for input.
    pub(crate) fn has_more(&self) -> bool {
        self.has_input.get() || self.gateway.borrow().has_more()
    }

    /// When the next turn is due even without input.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.gateway.borrow().poll_timeout()
    }

    /// Sends a message to a shard, which may be this one.
    ///
    /// Messages to this shard also go through its mailbox. A client's requests may arrive on several shards, and must
    /// be handled in the order in which they were sent.
    pub(crate) fn send_to_shard(&self, shard: u8, message: Message) {
        if let Some(mailbox) = self.context.shards.get(usize::from(shard)) {
            mailbox.send(message);
        }
    }

    /// Spawns a task that runs until it completes or the shard ends.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let end = self.end.clone();
        self.tasks.spawn_local(async move {
            crate::runtime::random::select! {
                () = end.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Lends a buffer that all tasks of the thread share. Its contents are not preserved between calls. Not reentrant.
    pub(crate) fn with_scratch<T>(&self, work: impl FnOnce(&mut [u8]) -> T) -> T {
        work(&mut self.scratch.borrow_mut())
    }

    /// Takes the shard's decompressor, unless it is in use or has never been needed.
    pub(crate) fn take_decompressor(&self) -> Option<Decompress> {
        self.decompressor.take()
    }

    /// Keeps a decompressor for the next message.
    pub(crate) fn keep_decompressor(&self, decompressor: Decompress) {
        self.decompressor.set(Some(decompressor));
    }

    /// Completes when the shard has to end. Cancel safe.
    pub(crate) async fn ending(&self) {
        self.end.cancelled().await;
    }

    /// Makes the shard's end count as an input, which saves each turn the poll of [`Shard::ending`].
    pub(crate) fn wake_at_end(self: Rc<Self>) {
        self.tasks.clone().spawn_local(async move {
            self.ending().await;
            self.with(|_| ());
        });
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.end.is_cancelled()
    }

    pub(crate) async fn tasks_ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
