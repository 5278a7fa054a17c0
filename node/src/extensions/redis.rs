//! The optional way to and from Redis (`[bridge.redis]`, interface.md 2): programs and old servers that speak there reach
//! clients here, and hear them.
//!
//! How to read it: `lead` (which node takes what comes) → `listen` (the connection that hears) → `inbound` (what is done with
//! it) → `outward` (what clients published) → `speak` (the connection that tells) → `link` and `resp` (one connection).
//!
//! What is promised: a message that Redis gave to everybody is taken by one node of the cluster, once, and from there it is
//! published like any other: acknowledged, ordered, kept. Between its publisher and that node it has Redis' own promise: who is
//! not connected has missed it. After the node that takes messages was killed, what comes in the next two seconds is missed.
//! What clients publish is told by the node they are connected to, once it was acknowledged, and at most once.
//!
//! Invariants: a thread of its own, which nobody waits for: whatever Redis does, nothing else is touched; without
//! `bridge.redis.url` there is no thread, no queue, and one branch per publish.

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use mesh::{MemberState, NodeId};
use protocol::{socket_id, socketio::ROOT_NAMESPACE};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{BridgeMode, Redis, RedisUrl},
    metrics::{BridgeDrop, Direction},
    shard::{
        context::Context,
        export::Outward,
        handler::{self, Code, Refused},
    },
    util::{
        clock,
        log_limit::{excerpt, warn_limited},
        mailbox, runtime,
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
mod recipients;
mod request_handler;
pub(crate) mod requests;
pub(crate) mod resp;
mod responses;
mod subscriber;

use channels::Channels;
use connection::{Link, LinkError};
use outbox::Outbox;

/// Pauses between attempts to connect: the first, and the longest.
const PAUSE: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];
/// A connection that lasted so long was a good one.
const LASTED: Duration = Duration::from_secs(10);
/// Bytes of an answer to a probe.
const PROBE_BYTES_MAX: usize = 4_096;
/// How long the last messages may take to get to Redis when the node stops.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// What both connections share.
struct Bridge {
    context: Arc<Context>,
    node: handler::Node,
    redis: Redis,
    url: RedisUrl,
    channels: Channels,
    /// How others know what this node says: it looks like the id of a socket, so every node of the cluster recognises it, and
    /// nobody else can make one.
    uid: String,
    outbox: RefCell<Outbox>,
    filled: Notify,
    /// Commands that Redis has not answered.
    unanswered: Cell<usize>,
    responses: mailbox::Sender<responses::Response>,
    listings: mailbox::Sender<listings::Job>,
    /// The publishing connection has found a new primary, and the subscribing one should follow.
    failed_over: Notify,
    state: RefCell<State>,
}

/// How the connections are.
struct State {
    /// What is wrong with each.
    troubles: [Option<String>; 2],
    /// Whether people were told last that there is a connection, or that there is none.
    told: Option<bool>,
}

/// One of the two connections.
#[derive(Clone, Copy, Debug)]
enum Half {
    Listens,
    Speaks,
}

/// Starts the bridge's thread, if there is a bridge. `outward` is what shards hand over; the thread ends soon after `end`.
///
/// # Errors
/// The system gives no thread or no randomness.
pub(crate) fn start(
    context: &Arc<Context>,
    outward: Option<mailbox::Receiver<Outward>>,
    end: CancellationToken,
) -> std::io::Result<Option<JoinHandle<()>>> {
    let redis = context.settings().config.bridge.redis.clone();
    let Some(url) = redis.url.clone() else { return Ok(None) };
    let mut random = [0; 8];
    getrandom::fill(&mut random)?;
    let uid = socket_id::mint(context.node.0, 0, random, &context.sid_keys.signing());
    let context = context.clone();
    let run = move || {
        let runtime = runtime::single_threaded()?;
        let node = handler::Node::new(context.clone());
        let channels = Channels::new(&redis.prefix);
        let untried = || Some("not connected yet".to_owned());
        let state = RefCell::new(State { troubles: [untried(), untried()], told: None });
        let (outbox, filled, unanswered) = (RefCell::default(), Notify::new(), Cell::new(0));
        let ((responses, to_forward), (listings, to_list)) = (mailbox::mailbox(), mailbox::mailbox());
        let failed_over = Notify::new();
        let bridge = Bridge {
            context,
            node,
            redis,
            url,
            channels,
            uid,
            outbox,
            filled,
            unanswered,
            responses,
            listings,
            failed_over,
            state,
        };
        runtime.block_on(async {
            tokio::select! {
                () = bridge.run(outward, end) => {}
                () = responses::forward(&bridge, to_forward) => {}
                () = listings::run(&bridge, to_list) => {}
            }
        });
        std::io::Result::Ok(())
    };
    let guarded = move || match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "the bridge to Redis could not start; clients are served without it"),
        Err(_) => tracing::error!("the bridge to Redis ended by a bug; clients are served without it"),
    };
    thread::Builder::new().name("bridge".into()).spawn(guarded).map(Some)
}

/// Asks Redis as the bridge of these settings would: whether it lets us in and lets us hear. Blocks for some seconds at most;
/// `None` without a bridge.
pub(crate) fn probe(settings: &Redis) -> Option<Result<(), LinkError>> {
    let url = settings.url.as_ref()?;
    let asked = async {
        let mut link = Link::open(settings, url, "starling-doctor", PROBE_BYTES_MAX).await?;
        link.ask(&[b"PSUBSCRIBE", Channels::new(&settings.prefix).broadcasts().as_bytes()]).await
    };
    let runtime = runtime::single_threaded();
    Some(runtime.map_err(LinkError::Io).and_then(|runtime| runtime.block_on(asked)))
}

impl Bridge {
    fn settings(&self) -> &Redis {
        &self.redis
    }

    async fn run(&self, outward: Option<mailbox::Receiver<Outward>>, end: CancellationToken) {
        let mode = self.settings().mode;
        let listens = async {
            if mode.takes() {
                subscriber::run(self).await;
            }
            self.note(Half::Listens, None);
            std::future::pending::<()>().await;
        };
        let ended = async {
            end.cancelled().await;
            // Shards are gone by now: what they had to tell is here or in the outbox.
            let told = || self.context.outward.as_ref().is_none_or(|outward| outward.bytes() == 0);
            let idle = || self.outbox.borrow().is_empty() && self.unanswered.get() == 0 && told();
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

    /// Publishes something that is not true later.
    fn publish_now(&self, channel: &str, body: &[u8]) {
        self.outbox.borrow_mut().push_urgent(&[b"PUBLISH", channel.as_bytes(), body]);
        self.filled.notify_one();
    }

    /// Counts messages that go nowhere.
    fn give_up(&self, why: BridgeDrop, count: u64) {
        self.context.metrics.bridge_dropped.of(why).inc_by(count);
    }

    /// Counts a message or request from Redis, and logs it if it failed.
    fn count(&self, outcome: Result<(), Refused>) {
        let Err(why) = outcome else {
            self.context.metrics.bridge_messages.of(Direction::In).inc();
            return;
        };
        warn_limited!(why = %excerpt(&why), "a message or request from Redis failed");
        self.give_up(if why.code == Code::TooLarge { BridgeDrop::TooLarge } else { BridgeDrop::Refused }, 1);
    }

    /// Whether servers wait for this node's response to the requests of a namespace.
    fn responds_in(&self, namespace: &str) -> bool {
        self.settings().mode == BridgeMode::Both && self.namespaces().iter().any(|name| name == namespace)
    }

    /// Whether a namespace is bridged.
    fn has(&self, namespace: &str) -> bool {
        let named = &self.settings().namespaces;
        let exists = self.context.settings().policy.has(namespace) && !self.context.is_admin_ui(namespace);
        exists && (named.is_empty() || named.iter().any(|name| name == namespace))
    }

    /// The namespaces whose servers are answered: those that are named, or else written, or else the one that always exists.
    fn namespaces(&self) -> Vec<String> {
        let named = self.settings().namespaces.clone();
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

    /// Whether a node of this cluster says it, this one included.
    fn is_ours(&self, uid: &str) -> bool {
        self.node_of(uid).is_some()
    }

    /// The node of this cluster whose name among servers this is, or was.
    fn node_of(&self, uid: &str) -> Option<NodeId> {
        self.context.sid_keys.find(|key| socket_id::place(uid, key)).map(|place| NodeId(place.node))
    }

    /// Whether a word counts: its speaker is a node of this cluster that can be reached.
    fn is_peer(&self, uid: &str) -> bool {
        let Some(node) = self.node_of(uid) else { return false };
        let Some(mesh) = &self.context.mesh else { return true };
        let view = mesh.view();
        let mut known = view.members.iter().chain(&view.outside);
        known.any(|member| member.node == node && member.state != MemberState::Down)
    }

    /// Notes how one of the connections is, and says so when that changes what people should know.
    fn note(&self, half: Half, trouble: Option<&LinkError>) {
        let mut state = self.state.borrow_mut();
        state.troubles[half as usize] = trouble.map(excerpt);
        let wrong = state.troubles.iter().flatten().next().cloned();
        self.context.metrics.bridge_up.set(i64::from(wrong.is_none()));
        self.context.health.set_bridge(wrong.as_deref());
        match trouble {
            Some(error) if state.told != Some(false) => {
                tracing::warn!(redis = %self.url, error = %excerpt(error), "no connection to Redis; clients are served without, and it is tried again");
                state.told = Some(false);
            }
            None if wrong.is_none() && state.told != Some(true) => {
                tracing::info!(redis = %self.url, "connected to Redis");
                state.told = Some(true);
            }
            Some(_) | None => {}
        }
    }
}

/// Pauses between connections; they double while none lasts.
struct Pauses {
    next: Duration,
    /// The end of the last one.
    ended: Instant,
}

impl Pauses {
    fn new() -> Pauses {
        Pauses { next: PAUSE[0], ended: clock::now() }
    }

    async fn pause(&mut self) {
        if clock::now().saturating_duration_since(self.ended) > LASTED {
            self.next = PAUSE[0];
        }
        sleep(self.next).await;
        *self = Pauses { next: (self.next * 2).min(PAUSE[1]), ended: clock::now() };
    }
}
