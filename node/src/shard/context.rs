//! What every shard of a node shares: configuration, handles to the other threads, and the numbers.
//!
//! Invariants: built once before the first thread starts; what its settings say may change (`settings`), nothing else does;
//! everything in it may be used from any thread without waiting.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use arc_swap::Guard;
use bytestring::ByteString;
use http::HeaderName;
use mesh::{Mesh, NodeId};
use persistence::{Status, Store};
use protocol::{sid::Sid, socket_id};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Health, Keys},
    cluster::{Threads, rebalance::run::Rebalancer},
    extensions::{
        admin_ui::{self, Visits},
        backend::Webhooks,
        redis::Outward,
    },
    metrics::Metrics,
    server::{assets::Assets, forward::Carried, tls::Tls},
    shard::{
        handler::{Handler, Layer},
        message::Message,
    },
    state::{
        auth::Gate,
        ip_limits::Addresses,
        settings::{Live, Settings},
        shutdown::Departure,
        tombstones::Forgotten,
    },
    util::{mailbox, names::Names, pressure::Pressure, sid_keys::SidKeys},
};

/// Bytes of history that may wait for the disk. New messages are refused from half of it on.
pub(crate) const STORE_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// See the module.
pub(crate) struct Context {
    pub(crate) live: Live,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) health: Arc<Health>,
    /// The runtimes of the threads that show that they live.
    pub(crate) threads: Threads,
    pub(crate) assets: Assets,
    /// TLS on the client port, if it is configured.
    pub(crate) tls: Option<Tls>,
    /// Who a client is.
    pub(crate) gate: Gate,
    /// Who may use the HTTP API.
    pub(crate) api_keys: Arc<Keys>,
    /// Who looks by the Admin UI.
    pub(crate) visits: Arc<Visits>,
    /// The rules of names.
    pub(crate) names: Names,
    /// What of the past of rooms was deleted.
    pub(crate) forgotten: Arc<Forgotten>,
    /// Whoever is told what happens here.
    pub(crate) webhooks: Option<Arc<Webhooks>>,
    /// The built-in events, and the embedding program behind them.
    pub(crate) handler: Arc<dyn Handler>,
    /// What the handler said when the node started.
    pub(crate) layer: Layer,
    /// The headers of a connection's first request that it wants to know.
    pub(crate) headers: Vec<HeaderName>,
    pub(crate) node: NodeId,
    pub(crate) generation: u64,
    pub(crate) sid_keys: SidKeys,
    pub(crate) shards: Vec<mailbox::Sender<Message>>,
    pub(crate) store: Store,
    pub(crate) mesh: Option<Mesh>,
    /// Takes what is told outside, if something is.
    pub(crate) outward: Option<mailbox::Sender<Outward>>,
    /// Cancelled when the node stops taking new sessions.
    pub(crate) stop_accepting: CancellationToken,
    /// Cancelled when what is carried for other nodes has to come to its end.
    pub(crate) last_call: CancellationToken,
    /// What is carried for them.
    pub(crate) carried: Carried,
    /// That the node is asked to stop.
    pub(crate) departure: Departure,
    /// Moves connections to other nodes.
    pub(crate) rebalancer: Rebalancer,
    /// How short memory is.
    pub(crate) pressure: Pressure,
    /// What each client address has.
    pub(crate) addresses: Addresses,
    /// Open connections of all shards, the ones being opened included; moved by `admission` only.
    pub(crate) connections: AtomicUsize,
}

impl Context {
    /// The settings in force. Looked at again wherever they may have changed: whoever keeps them keeps old ones.
    pub(crate) fn settings(&self) -> Guard<Arc<Settings>> {
        self.live.load()
    }

    /// The shard that serves this session; `None` if it is another node's or another life's.
    pub(crate) fn shard_of(&self, sid: &Sid) -> Option<u8> {
        let alive = sid.node() == self.node.0 && sid.generation() == low_generation(self.generation);
        (alive && usize::from(sid.shard()) < self.shards.len()).then(|| sid.shard())
    }

    /// The id of the socket that an old client calls by this name, wherever it is; `None` if none does.
    pub(crate) fn by_own_name(&self, name: &str) -> Option<ByteString> {
        let served = self.settings().config.socketio.allow_eio3;
        served.then(|| self.sid_keys.find(|key| socket_id::of_own_name(name, key))).flatten().map(ByteString::from)
    }

    /// Whether a namespace is the Admin UI's: the node alone speaks there.
    pub(crate) fn is_admin_ui(&self, namespace: &str) -> bool {
        self.settings().config.admin.ui && namespace == admin_ui::NAMESPACE
    }

    /// Open connections of all shards.
    pub(crate) fn open_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// The shard that a slot belongs to.
    pub(crate) fn shard_of_slot(&self, slot: u16) -> u8 {
        let shards = u16::try_from(self.shards.len()).unwrap_or(1).max(1);
        u8::try_from(slot % shards).unwrap_or(0)
    }

    /// Tells health how the store is.
    pub(crate) fn note_store(&self) {
        match self.store.status() {
            Status::Ok => self.health.set_store(None),
            Status::Degraded(why) => self.health.set_store(Some(&why)),
        }
    }

    /// Index of the admin thread among those that show that they live; the shards come before it.
    pub(crate) fn admin_thread(&self) -> usize {
        self.shards.len()
    }

    /// Index of the mesh thread among those that show that they live.
    pub(crate) fn mesh_thread(&self) -> usize {
        self.shards.len() + 1
    }
}

/// What a session id carries of a generation: the low 24 bits.
pub(crate) fn low_generation(generation: u64) -> u32 {
    // The rest is cut off on purpose.
    u32::try_from(generation & 0xff_ffff).unwrap_or(0)
}
