//! The optional Redis bridge (`[bridge.redis]`). Emitters and Socket.IO servers that use the Redis adapter can reach
//! this cluster's clients and receive what they publish.
//!
//! Each node has two Redis connections (`Link`). The subscribing one receives messages, and the elected leader
//! publishes them in the cluster (`Inbound`). The publishing one sends what clients publish (`Outbox`). In worker
//! mode a third one finds the other servers (`survey`).
//!
//! Guarantees:
//! - A message that Redis delivers is published once, by one node. From then on it is acknowledged, ordered and
//!   replicated like any other.
//! - Up to that node, Redis pub/sub semantics apply: a disconnected subscriber misses messages. If the leader is
//!   killed, the messages of the next two seconds are lost.
//! - A client's publish is sent to Redis by the client's node, after it is acknowledged, at most once.
//!
//! Invariants:
//! - The bridge runs on its own thread and nothing waits for it, so Redis failures affect nothing else.
//! - Without `bridge.redis.url` there is no thread and no queue, and the cost is one branch per publish.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use mesh::{MemberState, NodeId};
use protocol::{socket_id, socketio::ROOT_NAMESPACE};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{BridgeMode, NodeConfig, Redis, RedisUrl},
    logging::log_limit::{excerpt, warn_limited},
    metrics::{BridgeDrop, Direction},
    runtime::{self, clock, mailbox},
    shard::{
        context::Context,
        export::Export,
        handler::{self, Code, Refused},
    },
};

mod channels;
mod connection;
mod inbound;
mod leader;
mod listings;
mod outbound;
mod outbox;
pub(crate) mod plain;
mod publisher;
pub(crate) mod python;
mod python_handler;
mod recipients;
mod rejoin;
mod replica;
mod request_handler;
pub(crate) mod requests;
pub(crate) mod resp;
mod responses;
mod sentinel;
mod subscriber;
mod survey;

use channels::Channels;
use connection::{Link, LinkError};
use outbox::Outbox;
pub(crate) use replica::check_before_start;

/// The initial and the maximum pause between connection attempts.
const PAUSE: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];
/// A connection that lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The size limit of a Redis reply during the connection test in `probe`.
const PROBE_BYTES_MAX: usize = 4_096;
/// How long the last messages may take to reach Redis at shutdown.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// The state shared by both Redis connections.
struct Bridge {
    context: Arc<Context>,
    node: handler::Node,
    redis: Redis,
    url: RedisUrl,
    /// Whether only the channels of plain JSON messages are bridged, and no Socket.IO adapter channels.
    is_plain_feed: bool,
    channels: Channels,
    /// This node's `uid` in adapter messages. It is signed like a socket id, so every node of the cluster recognizes it
    /// and it cannot be forged.
    uid: String,
    outbox: RefCell<Outbox>,
    filled: Notify,
    /// The number of commands that Redis has not replied to yet.
    pending_replies: Cell<usize>,
    responses: mailbox::Sender<responses::Response>,
    listings: mailbox::Sender<listings::Job>,
    /// Notified when the publishing connection has reached a new Redis primary, so that the subscribing connection
    /// reconnects too.
    failed_over: Notify,
    state: RefCell<State>,
    /// The channels of python-socketio that are bridged, and those of them on which a server listens.
    python_channels: Vec<String>,
    python_servers: RefCell<Vec<String>>,
    /// The namespaces in which the survey has found a server with the Redis adapter.
    surveyed: watch::Sender<BTreeSet<String>>,
    /// The namespaces in which Redis has confirmed this node's subscription to requests.
    subscribed: RefCell<BTreeSet<String>>,
}

struct State {
    /// The current error of each connection, indexed by `Side`.
    errors: [Option<String>; 2],
    /// The status that was logged last: `true` for connected. `None` before the first log line.
    logged: Option<bool>,
}

#[derive(Clone, Copy, Debug)]
enum Side {
    Subscriber,
    Publisher,
}

/// Starts the bridge thread, if a bridge is configured. `outward` receives the shards' outgoing messages. The thread
/// exits soon after `end` is cancelled.
///
/// # Errors
/// The system could not provide a thread or random bytes.
pub(crate) fn start(
    context: &Arc<Context>,
    outward: Option<mailbox::Receiver<Export>>,
    end: CancellationToken,
) -> std::io::Result<Option<JoinHandle<()>>> {
    let redis = context.settings().config.bridge.redis.clone();
    let Some(url) = redis.url.clone() else { return Ok(None) };
    let is_plain_feed = context.settings().config.has_plain_feed();
    let mut random = [0; 8];
    getrandom::fill(&mut random)?;
    let uid = socket_id::mint(context.node.0, 0, random, &context.sid_keys.signing());
    let (context, health) = (context.clone(), context.health.clone());
    let run = move || {
        let runtime = runtime::single_threaded()?;
        let untried = || Some("not connected yet".to_owned());
        let ((responses, to_forward), (listings, to_list)) = (mailbox::mailbox(), mailbox::mailbox());
        let bridge = Bridge {
            python_channels: python_channels(&context, &redis),
            python_servers: RefCell::default(),
            surveyed: watch::Sender::default(),
            subscribed: RefCell::default(),
            node: handler::Node::new(context.clone()),
            channels: Channels::new(&redis.prefix),
            outbox: RefCell::default(),
            filled: Notify::new(),
            pending_replies: Cell::new(0),
            failed_over: Notify::new(),
            state: RefCell::new(State { errors: [untried(), untried()], logged: None }),
            context,
            redis,
            url,
            is_plain_feed,
            uid,
            responses,
            listings,
        };
        runtime.block_on(async {
            tokio::select! {
                () = bridge.run(outward, end) => {}
                () = responses::forward(&bridge, to_forward) => {}
                () = listings::run(&bridge, to_list) => {}
                () = survey::run(&bridge) => {}
            }
        });
        std::io::Result::Ok(())
    };
    let guarded = move || match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::error!(%error, "the bridge to Redis could not start");
            health.note_ended_thread("bridge");
        }
        Err(_) => health.note_ended_thread("bridge"),
    };
    thread::Builder::new().name("bridge".into()).spawn(guarded).map(Some)
}

/// Only workers use these channels, and a plain channel of the same name takes precedence.
fn python_channels(context: &Context, redis: &Redis) -> Vec<String> {
    let config = &context.settings().config;
    let has_python = config.workers.enabled && !config.has_plain_feed();
    let is_used = |name: &&String| has_python && redis.channels.iter().all(|plain| plain.name != **name);
    config.bridge.redis.python_channels.iter().filter(is_used).collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

/// Checks that the bridge could connect to Redis and subscribe with these settings. Blocks for a few seconds at most.
/// `None` if no bridge is configured.
pub(crate) fn probe(config: &NodeConfig) -> Option<Result<(), LinkError>> {
    let settings = &config.bridge.redis;
    let url = settings.url.as_ref()?;
    let check = async {
        let link = Link::open(settings, url, "starling-doctor", PROBE_BYTES_MAX).await?;
        let mut link = replica::leave(link, config, url, "starling-doctor", PROBE_BYTES_MAX).await?;
        match settings.channels.first().filter(|_| config.has_plain_feed()) {
            Some(plain) => link.request(&[b"SUBSCRIBE", plain.name.as_bytes()]).await,
            None => link.request(&[b"PSUBSCRIBE", Channels::new(&settings.prefix).broadcasts().as_bytes()]).await,
        }
    };
    let runtime = runtime::single_threaded();
    Some(runtime.map_err(LinkError::Io).and_then(|runtime| runtime.block_on(check)))
}

impl Bridge {
    /// Opens a Redis connection. `does` is its purpose, which becomes part of its client name. `limit` bounds the size
    /// of each part of a reply.
    async fn connect(&self, does: &str, limit: usize) -> Result<Link, LinkError> {
        let settings = self.context.settings().clone();
        let name = format!("starling-{}-{does}", settings.config.cluster.node);
        let link = Link::open(&self.redis, &self.url, &name, limit).await?;
        replica::leave(link, &settings.config, &self.url, &name, limit).await
    }

    fn has_workers(&self) -> bool {
        self.context.settings().config.workers.enabled
    }

    async fn run(&self, outward: Option<mailbox::Receiver<Export>>, end: CancellationToken) {
        let mode = self.redis.mode;
        let listens = async {
            if mode.takes() {
                subscriber::run(self).await;
            }
            self.set_status(Side::Subscriber, None);
            std::future::pending::<()>().await;
        };
        let ended = async {
            end.cancelled().await;
            // The shards have stopped, so all of their messages are in the mailbox or in the outbox.
            let drained = || self.context.outbound.as_ref().is_none_or(|outward| outward.bytes() == 0);
            let idle = || self.outbox.borrow().is_empty() && self.pending_replies.get() == 0 && drained();
            let flushed = async {
                while !idle() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let _ = timeout(FLUSH_MAX, flushed).await;
        };
        tokio::select! {
            () = ended => {}
            () = listens => {}
            () = outbound::collect(self, outward) => {}
            () = publisher::run(self) => {}
        }
    }

    /// Publishes a time-sensitive message to Redis, ahead of the queued messages.
    fn publish_now(&self, channel: &str, body: &[u8]) {
        self.outbox.borrow_mut().push_urgent(&[b"PUBLISH", channel.as_bytes(), body]);
        self.filled.notify_one();
    }

    fn count_dropped(&self, why: BridgeDrop, count: u64) {
        self.context.metrics.bridge_dropped.of(why).inc_by(count);
    }

    /// Counts a message or request from Redis, and logs it if it failed.
    fn count(&self, outcome: Result<(), Refused>) {
        let Err(why) = outcome else {
            self.context.metrics.bridge_messages.of(Direction::In).inc();
            return;
        };
        warn_limited!(why = %excerpt(&why), "a message or request from Redis failed");
        self.count_dropped(if why.code == Code::TooLarge { BridgeDrop::TooLarge } else { BridgeDrop::Refused }, 1);
    }

    /// Whether Socket.IO servers expect this node to respond to their Redis adapter requests in `namespace`.
    fn responds_in(&self, namespace: &str) -> bool {
        self.redis.mode == BridgeMode::Both
            && (self.subscribed.borrow().contains(namespace) || self.namespaces().iter().any(|name| name == namespace))
    }

    /// Whether a namespace is bridged.
    fn has(&self, namespace: &str) -> bool {
        let named = &self.redis.namespaces;
        let exists = self.context.settings().policy.has(namespace) && !self.context.is_admin_ui(namespace);
        exists && (named.is_empty() || named.iter().any(|name| name == namespace))
    }

    /// The namespaces in which the bridge responds to adapter requests: `bridge.redis.namespaces`, or else the
    /// configured namespaces, or else `/`.
    fn namespaces(&self) -> Vec<String> {
        let named = self.redis.namespaces.clone();
        let settings = self.context.settings();
        let written = || settings.config.namespaces.iter().map(|namespace| namespace.name.clone()).collect();
        let all: Vec<String> = if named.is_empty() { written() } else { named };
        // A name with `*` is a pattern, and has no channel of its own.
        if all.is_empty() {
            vec![ROOT_NAMESPACE.to_owned()]
        } else {
            all.into_iter().filter(|name| !name.contains('*')).collect()
        }
    }

    /// Whether `uid` belongs to a node of this cluster, including this node.
    fn is_ours(&self, uid: &str) -> bool {
        self.node_of(uid).is_some()
    }

    /// The node of this cluster that generated `uid`, in its current or an earlier incarnation.
    fn node_of(&self, uid: &str) -> Option<NodeId> {
        self.context.sid_keys.find(|key| socket_id::place(uid, key)).map(|place| NodeId(place.node))
    }

    /// Whether `uid` belongs to a node of this cluster that is not down.
    fn is_peer(&self, uid: &str) -> bool {
        let Some(node) = self.node_of(uid) else { return false };
        let Some(mesh) = &self.context.mesh else { return true };
        let view = mesh.view();
        let mut known = view.members.iter().chain(&view.outside);
        known.any(|member| member.node == node && member.state != MemberState::Down)
    }

    /// Records a connection's status, updates the metrics and health, and logs if the overall status changed.
    fn set_status(&self, side: Side, trouble: Option<&LinkError>) {
        let mut state = self.state.borrow_mut();
        state.errors[side as usize] = trouble.map(excerpt);
        let wrong = state.errors.iter().flatten().next().cloned();
        self.context.metrics.bridge_up.set(i64::from(wrong.is_none()));
        self.context.health.set_bridge(wrong.as_deref());
        match trouble {
            Some(error) if state.logged != Some(false) => {
                tracing::warn!(redis = %self.url, error = %excerpt(error), "no connection to Redis; clients are served without, and it is tried again");
                state.logged = Some(false);
            }
            None if wrong.is_none() && state.logged != Some(true) => {
                tracing::info!(redis = %self.url, "connected to Redis");
                state.logged = Some(true);
            }
            Some(_) | None => {}
        }
    }
}

/// Exponential backoff between connection attempts.
struct Backoff {
    next: Duration,
    /// When the last pause ended.
    ended: Instant,
}

impl Backoff {
    fn new() -> Backoff {
        Backoff { next: PAUSE[0], ended: clock::now() }
    }

    async fn pause(&mut self) {
        if clock::now().saturating_duration_since(self.ended) > STABLE_AFTER {
            self.next = PAUSE[0];
        }
        sleep(self.next).await;
        *self = Backoff { next: (self.next * 2).min(PAUSE[1]), ended: clock::now() };
    }
}
