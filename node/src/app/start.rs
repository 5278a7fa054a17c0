//! The steps of a node's startup.
//!
//! Invariants:
//! - Every listener is bound before any thread runs, so that a port in use gives one clear error.
//! - Clients are accepted last, when the node knows which slots it owns.

mod assemble;
mod layers;
mod log;
mod mesh_thread;
mod retention;
mod slots;
#[cfg(test)]
mod tests;

use std::{
    io::Write as _,
    sync::{Arc, atomic::AtomicUsize},
    thread::{self, JoinHandle},
};

use anyhow::Context as _;
use mesh::ClusterKeys;
#[cfg(test)]
use mesh::slot::Slots;
use persistence::{Kind, Opened};
use tokio_util::sync::CancellationToken;

pub(super) use assemble::Services;
use assemble::{Inboxes, assemble};
pub(super) use log::log;
use retention::StoreRetention;

use crate::{
    api::WorkerPort,
    app::{
        mesh_events::Peers,
        shard_thread::{self, SavedSlots},
    },
    cluster::key,
    config::{NodeConfig, StoreKind, preflight},
    extensions::redis,
    net::dual_stack,
    platform,
    runtime::{
        clock,
        mailbox::{self, mailbox},
    },
    shard::{context::Context, export::Export, handler::Handler},
    state::{memory, settings::Settings},
};
#[cfg(test)]
use crate::{
    shard::{gateway::Gateway, handler::NoHandler, message::Message},
    state::Mesh,
};

/// Signal number of SIGXFSZ.
pub(super) const SIGXFSZ: i32 = rustix::process::Signal::XFSZ.as_raw();

/// A node whose listeners are bound and whose mesh is running.
pub(super) struct Started {
    pub(super) node: Node,
    pub(super) admin: tokio::net::TcpListener,
    pub(super) worker_port: Option<WorkerPort>,
    /// The cluster keys at startup.
    pub(super) keys: Option<ClusterKeys>,
}

/// The parts of a node that are prepared before its shards start.
pub(super) struct Node {
    pub(super) context: Arc<Context>,
    pub(super) services: Services,
    opened: Opened,
    inboxes: Inboxes,
    outward: Option<mailbox::Receiver<Export>>,
    pub(super) listeners: Vec<std::net::TcpListener>,
    pub(super) mesh: Option<JoinHandle<anyhow::Result<()>>>,
    pub(super) end: StopTokens,
    /// Cancelled when the mesh thread exits unexpectedly.
    pub(super) ended: CancellationToken,
}

impl Node {
    /// The state of the slots that the previous process saved. Opening the store has removed it from the disk.
    pub(super) fn saved_slots(&self) -> SavedSlots {
        if self.opened.clean { self.opened.meta.clone() } else { SavedSlots::new() }
    }
}

/// The tokens that stop the node's threads. Shards stop first, then the bridge, then the mesh once it has left the
/// cluster.
#[derive(Default)]
pub(super) struct StopTokens {
    pub(super) shards: CancellationToken,
    pub(super) mesh: CancellationToken,
    pub(super) bridge: CancellationToken,
}

/// A node that serves clients.
pub(super) struct Serving {
    pub(super) shards: Vec<JoinHandle<std::io::Result<SavedSlots>>>,
    pub(super) mesh: Option<JoinHandle<anyhow::Result<()>>>,
    pub(super) bridge: Option<JoinHandle<()>>,
    pub(super) end: StopTokens,
    /// Cancelled when a shard thread or the mesh thread exits, for any reason.
    pub(super) ended: CancellationToken,
}

/// Opens the store, binds every listener and starts the mesh, with a generation above `earlier`.
pub(super) fn begin(config: NodeConfig, handler: Arc<dyn Handler>, earlier: u64) -> anyhow::Result<Started> {
    let settings = Settings::new(config);
    let config = &settings.config;
    preflight::volume(config)?;
    let mut opened = open_store(&settings)?;
    opened.generation = opened.generation.max(earlier.saturating_add(1));
    preflight::claim_volume(config);
    let listeners = platform::listen(dual_stack::bindable(config.server.listen), config.server.shards)
        .with_context(|| format!("cannot listen on {} for clients", config.server.listen))?;
    let admin = dual_stack::listen(config.server.admin_listen)
        .with_context(|| format!("cannot listen on {} for the admin port", config.server.admin_listen))?;
    let worker_port = WorkerPort::bind(config)?;
    let keys = cluster_keys(config)?;
    let (end, ended) = (StopTokens::default(), CancellationToken::new());
    let bound = match &keys {
        Some(keys) => Some(mesh_thread::bind(config, keys, opened.generation, &end.mesh, &ended)?),
        None => None,
    };
    let mesh = bound.as_ref().map(|(mesh, _)| mesh.clone());
    let (outgoing, outward) = publishes_to_bridge(config).then(mailbox).unzip();
    let (context, services, inboxes) = assemble(settings, handler, &opened, (mesh, outgoing), keys.as_ref())?;
    context.store.set_retention(Arc::new(StoreRetention::Running(context.live.clone(), context.tombstones.clone())));
    context.note_store();
    let peers = Peers::new(context.clone(), services.rebalancer.clone(), services.webhooks.clone());
    let mesh = bound.map(|(_, thread)| thread.run(context.clone(), peers));
    let node = Node { context, services, opened, inboxes, outward, listeners, mesh, end, ended };
    Ok(Started { node, admin, worker_port, keys })
}

/// Starts the shards.
pub(super) fn serve_clients(node: Node) -> anyhow::Result<Serving> {
    let Node { context, services, opened, inboxes, outward, listeners, mesh, end, ended } = node;
    let mut shards = Vec::with_capacity(inboxes.len());
    let starting = Arc::new(AtomicUsize::new(inboxes.len()));
    for (number, (inbox, listener)) in inboxes.into_iter().zip(listeners).enumerate() {
        // `server.shards` is at most 64.
        let number = u8::try_from(number).unwrap_or(u8::MAX);
        let slots = slots::restore(&context, &opened, number)?;
        let (context, port, end) = (context.clone(), services.port.clone(), end.shards.clone());
        let starting = starting.clone();
        let start = shard_thread::Start { number, context, port, slots, inbox, listener, end, starting };
        let ended = ended.clone().drop_guard();
        shards.push(thread::Builder::new().name(format!("shard-{number}")).spawn(move || {
            let _ended = ended;
            shard_thread::run(start)
        })?);
    }
    let bridge = redis::start(&context, outward, end.bridge.clone())?;
    // Free the saved slot state, which may be large. The shards have copied what they need.
    drop(opened);
    log_started(&context);
    Ok(Serving { shards, mesh, bridge, end, ended })
}

/// Builds a single-shard gateway with an in-memory store and no threads, listeners or mesh.
#[cfg(test)]
pub(crate) fn gateway_alone(settings: &str, handler: impl Handler) -> anyhow::Result<Gateway> {
    gateway_with_inbox(settings, handler).map(|(gateway, _)| gateway)
}

/// Like `gateway_alone`, but also returns the shard's inbox.
#[cfg(test)]
pub(crate) fn gateway_with_inbox(
    settings: &str,
    handler: impl Handler,
) -> anyhow::Result<(Gateway, mailbox::Receiver<Message>)> {
    parts_alone(settings, handler).map(|(context, slots, inbox)| (Gateway::new(context, 0, slots), inbox))
}

/// Builds the context, slots and inbox of a standalone gateway.
#[cfg(test)]
pub(crate) fn parts_alone(
    settings: &str,
    handler: impl Handler,
) -> anyhow::Result<(Arc<Context>, Slots, mailbox::Receiver<Message>)> {
    use crate::config::Sources;
    let allowed =
        ["join", "publish", "history", "presence", "broadcast"].map(|what| format!("allow_{what} = \"anonymous\"\n"));
    let namespaces = ["/", "/chat", "/open", "/closed", "/panic", "/panics-at-the-end"]
        .map(|name| format!("[[namespace]]\nname = \"{name}\"\n{}", allowed.concat()));
    let text = format!("store.kind = \"memory\"\nserver.shards = 1\n{settings}\n{}", namespaces.concat());
    let config = NodeConfig::load(&Sources::of_text(Some(&text)), "");
    let settings = Settings::new(config.map_err(|problems| anyhow::anyhow!("{problems:?}"))?);
    let opened = open_store(&settings)?;
    let (context, _, mut inboxes) = assemble(settings, Arc::new(handler), &opened, (None::<Mesh>, None), None)?;
    let slots = slots::restore(&context, &opened, 0)?;
    Ok((context, slots, inboxes.remove(0)))
}

/// The slots and the inbox of each shard.
#[cfg(test)]
type ShardParts = Vec<(Slots, mailbox::Receiver<Message>)>;

/// Builds a node of a simulated cluster, without threads or listeners.
#[cfg(test)]
pub(super) fn parts_in_cluster(
    config: NodeConfig,
    generation: u64,
    mesh: Mesh,
    keys: &ClusterKeys,
) -> anyhow::Result<(Arc<Context>, Peers, ShardParts)> {
    // Each node keeps its records in a model of the store.
    static EMPTY: std::sync::OnceLock<persistence::Store> = std::sync::OnceLock::new();
    let (settings, (clean, meta, quarantined)) = (Settings::new(config), Default::default());
    let store = EMPTY.get_or_init(|| open_store(&settings).unwrap().store).clone();
    let opened = Opened { store, generation, clean, heads: Some([].into()), meta, quarantined };
    let (context, services, inboxes) =
        assemble(settings, Arc::new(NoHandler), &opened, (Some(mesh), None), Some(keys))?;
    let shards = (0..).zip(inboxes).map(|(number, inbox)| Ok((slots::restore(&context, &opened, number)?, inbox)));
    let shards = shards.collect::<anyhow::Result<_>>()?;
    Ok((context.clone(), Peers::new(context, services.rebalancer, None), shards))
}

fn open_store(settings: &Settings) -> anyhow::Result<Opened> {
    let (config, policy) = (&settings.config, Box::new(settings.store_policy()));
    let (retention, max_bytes) = (policy.longest_ttl(), config.store.max_bytes.0);
    let kind = match config.store.kind {
        StoreKind::Memory => Kind::Memory { retention, max_bytes: memory::history_limit(config) },
        StoreKind::Sled => {
            Kind::Sled(persistence::Config { retention, max_bytes, ..persistence::Config::new(&config.store.dir) })
        }
    };
    let rooms = StoreRetention::Starting(policy, retention::claimed_ttl(config));
    let opened = persistence::open_with(kind, Arc::new(rooms), clock::wall_ms())
        .with_context(|| format!("the store in {} could not be opened", config.store.dir.display()))?;
    if let Some(moved) = &opened.quarantined {
        tracing::error!(moved_to = %moved.display(), "the store could not be used and was moved away; history starts empty");
    }
    Ok(opened)
}

fn cluster_keys(config: &NodeConfig) -> anyhow::Result<Option<ClusterKeys>> {
    if let Some(secret) = config.secret() {
        return Ok(Some(secret.mesh_keys()?));
    }
    let Some(path) = &config.cluster.key_file else { return Ok(None) };
    let keys = key::read(path).map_err(|error| anyhow::anyhow!("cluster.key_file: {error}"))?;
    Ok(Some(keys))
}

/// Whether client publishes are forwarded to the Redis bridge.
fn publishes_to_bridge(config: &NodeConfig) -> bool {
    config.bridge.redis.url.is_some() && config.bridge.redis.mode.tells()
}

fn log_started(context: &Context) {
    let settings = context.settings();
    let config = &settings.config;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node = config.cluster.node,
        generation = context.generation,
        clients = %config.server.listen,
        admin = %config.server.admin_listen,
        shards = config.server.shards,
        "serving"
    );
    if config.server.demo {
        // Print to standard output instead of the log, because a new user looks for this line. A closed pipe is
        // ignored.
        let _ =
            writeln!(std::io::stdout(), "Starling serves. Open http://{}/ for the demo chat.", config.server.listen);
    }
}
