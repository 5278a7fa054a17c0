//! The start of a node, step by step.
//!
//! Invariants: every listener is bound before any thread runs, so that a taken port is one clear error; clients are
//! accepted last, when the node knows which slots it owns.

mod layers;
mod log;
mod mesh_thread;
mod slots;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::AtomicUsize},
    thread::{self, JoinHandle},
};

use anyhow::Context as _;
use arc_swap::ArcSwap;
#[cfg(test)]
use mesh::slot::Slots;
use mesh::{ClusterKeys, Mesh, NodeId};
use persistence::{Kind, Opened};
use socket2::{Domain, Socket, Type};
use tokio_util::sync::CancellationToken;

use layers::Layers;
pub(super) use log::log;

#[cfg(test)]
use crate::shard::gateway::Gateway;
use crate::{
    api::Health,
    app::shard_thread::{self, Kept},
    cluster::{Threads, key, rebalance::run::Rebalancer},
    config::{Config, Store, StoreKind, TlsFiles, preflight},
    extensions::{
        backend::{self, Behind},
        redis::{self, Outward},
    },
    metrics::Metrics,
    policy::Policy,
    server::{
        assets::{Assets, Options},
        forward::Carried,
        tls::Tls,
    },
    shard::{
        context::{Context, STORE_QUEUE_BYTES},
        handler::Handler,
        message::Message,
    },
    state::{
        auth::Gate,
        ip_limits::Addresses,
        memory,
        settings::{Live, Settings},
        shutdown::Departure,
        tombstones::Forgotten,
    },
    util::{
        clock,
        mailbox::{self, mailbox},
        names::Names,
        pressure::Pressure,
        sid_keys::SidKeys,
    },
};

/// Signal number of SIGXFSZ on Linux.
pub(super) const SIGXFSZ: i32 = 25;
/// Connections the kernel may hold before a shard accepts them.
const BACKLOG: i32 = 4_096;

/// A node whose listeners are bound and whose mesh runs.
pub(super) struct Begun {
    pub(super) node: Node,
    pub(super) admin: tokio::net::TcpListener,
    /// The cluster keys it started with.
    pub(super) keys: Option<ClusterKeys>,
}

/// Everything that clients wait for.
pub(super) struct Node {
    pub(super) context: Arc<Context>,
    opened: Opened,
    inboxes: Inboxes,
    outward: Option<mailbox::Receiver<Outward>>,
    listeners: Vec<std::net::TcpListener>,
    pub(super) mesh: Option<JoinHandle<anyhow::Result<()>>>,
    end: Ends,
    /// Cancelled when the mesh ended by itself.
    pub(super) ended: CancellationToken,
}

/// Ends threads when cancelled: shards first, then the bridge, the mesh when it has said goodbye.
#[derive(Default)]
pub(super) struct Ends {
    pub(super) shards: CancellationToken,
    pub(super) mesh: CancellationToken,
    pub(super) bridge: CancellationToken,
}

/// A node that serves clients.
pub(super) struct Serving {
    pub(super) shards: Vec<JoinHandle<std::io::Result<Kept>>>,
    pub(super) mesh: Option<JoinHandle<anyhow::Result<()>>>,
    pub(super) bridge: Option<JoinHandle<()>>,
    pub(super) end: Ends,
    /// Cancelled when a thread ended, asked or not.
    pub(super) ended: CancellationToken,
}

type Inboxes = Vec<mailbox::Receiver<Message>>;

/// Opens the store, binds every listener and starts the mesh, with a generation above `earlier`.
pub(super) async fn begin(config: Config, handler: Arc<dyn Handler>, earlier: u64) -> anyhow::Result<Begun> {
    preflight::volume(&config)?;
    let mut opened = open_store(&config)?;
    opened.generation = opened.generation.max(earlier.saturating_add(1));
    preflight::claim_volume(&config);
    let listeners = listen(config.server.listen, config.server.shards)?;
    let admin = tokio::net::TcpListener::bind(config.server.admin_listen)
        .await
        .with_context(|| format!("cannot listen on {} for the admin port", config.server.admin_listen))?;
    let keys = cluster_keys(&config)?;
    let (end, ended) = (Ends::default(), CancellationToken::new());
    let bound = match &keys {
        Some(keys) => Some(mesh_thread::bind(&config, keys, opened.generation, &end.mesh, &ended)?),
        None => None,
    };
    let mesh = bound.as_ref().map(|(mesh, _)| mesh.clone());
    let (outgoing, outward) = tells_outside(&config).then(mailbox).unzip();
    let (context, inboxes) = context(config, handler, &opened, (mesh, outgoing), keys.as_ref())?;
    context.note_store();
    let mesh = bound.map(|(_, thread)| thread.run(context.clone()));
    Ok(Begun { node: Node { context, opened, inboxes, outward, listeners, mesh, end, ended }, admin, keys })
}

/// Starts the shards.
pub(super) fn serve_clients(node: Node) -> anyhow::Result<Serving> {
    let Node { context, opened, inboxes, outward, listeners, mesh, end, ended } = node;
    let mut shards = Vec::with_capacity(inboxes.len());
    let missing = Arc::new(AtomicUsize::new(inboxes.len()));
    for (number, (inbox, listener)) in inboxes.into_iter().zip(listeners).enumerate() {
        // `server.shards` is at most 64.
        let number = u8::try_from(number).unwrap_or(u8::MAX);
        let slots = slots::restore(&context, &opened, number)?;
        let (context, end, missing) = (context.clone(), end.shards.clone(), missing.clone());
        let start = shard_thread::Start { number, context, slots, inbox, listener, end, missing };
        let ended = ended.clone().drop_guard();
        shards.push(thread::Builder::new().name(format!("shard-{number}")).spawn(move || {
            let _ended = ended;
            shard_thread::run(start)
        })?);
    }
    let bridge = redis::start(&context, outward, end.bridge.clone())?;
    // The saved state of the slots may be large, and the shards have what they need of it.
    drop(opened);
    announce(&context);
    Ok(Serving { shards, mesh, bridge, end, ended })
}

/// One shard's gateway with a store in memory, and nothing around it: no thread, no listener, no mesh.
#[cfg(test)]
pub(crate) fn gateway_alone(settings: &str, handler: impl Handler) -> anyhow::Result<Gateway> {
    gateway_with_inbox(settings, handler).map(|(gateway, _)| gateway)
}

/// As `gateway_alone`, with what other threads say to its shard.
#[cfg(test)]
pub(crate) fn gateway_with_inbox(
    settings: &str,
    handler: impl Handler,
) -> anyhow::Result<(Gateway, mailbox::Receiver<Message>)> {
    parts_alone(settings, handler).map(|(context, slots, inbox)| (Gateway::new(context, 0, slots), inbox))
}

/// What that is made of.
#[cfg(test)]
pub(crate) fn parts_alone(
    settings: &str,
    handler: impl Handler,
) -> anyhow::Result<(Arc<Context>, Slots, mailbox::Receiver<Message>)> {
    use crate::config::{Facts, File, Sources, load};
    let allowed =
        ["join", "publish", "history", "presence", "broadcast"].map(|what| format!("allow_{what} = \"anonymous\"\n"));
    let namespaces = ["/", "/chat", "/open", "/closed", "/panic", "/panics-at-the-end"]
        .map(|name| format!("[[namespace]]\nname = \"{name}\"\n{}", allowed.concat()));
    let text = format!("store.kind = \"memory\"\nserver.shards = 1\n{settings}\n{}", namespaces.concat());
    let file = Some(File { name: "test".to_owned(), text: Ok(text) });
    let facts = Facts { host_name: "test".to_owned(), cores: 1 };
    let loaded = load(&Sources { file, environment: Vec::new(), flags: Vec::new(), facts });
    let config = loaded.map_err(|problems| anyhow::anyhow!("{problems:?}"))?.config;
    let opened = open_store(&config)?;
    let (context, mut inboxes) = context(config, Arc::new(handler), &opened, (None, None), None)?;
    let slots = slots::restore(&context, &opened, 0)?;
    Ok((context, slots, inboxes.remove(0)))
}

fn open_store(config: &Config) -> anyhow::Result<Opened> {
    let (retention, max_bytes) = (Policy::new(config).longest_ttl(), config.store.max_bytes.0);
    let kind = match config.store.kind {
        StoreKind::Memory => {
            Kind::Memory { retention, max_bytes: memory::for_history(config), queue_bytes: STORE_QUEUE_BYTES }
        }
        StoreKind::Sled => Kind::Sled(persistence::Config {
            retention,
            max_bytes,
            queue_bytes: STORE_QUEUE_BYTES,
            ..persistence::Config::new(&config.store.dir)
        }),
    };
    let opened = persistence::open(kind, clock::wall_ms())
        .with_context(|| format!("the store in {} could not be opened", config.store.dir.display()))?;
    if let Some(moved) = &opened.quarantined {
        tracing::error!(moved_to = %moved.display(), "the store could not be used and was moved away; history starts empty");
    }
    Ok(opened)
}

/// One listener per shard on the same address; the kernel spreads connections over them.
fn listen(address: SocketAddr, shards: usize) -> anyhow::Result<Vec<std::net::TcpListener>> {
    let mut address = address;
    let mut listeners = Vec::with_capacity(shards);
    // Without this probe a second process could share the port silently: SO_REUSEPORT is for our own shards only.
    if address.port() != 0 {
        std::net::TcpListener::bind(address).with_context(|| format!("cannot listen on {address} for clients"))?;
    }
    for _ in 0..shards {
        let listener = listen_once(address).with_context(|| format!("cannot listen on {address} for clients"))?;
        address = listener.local_addr()?;
        listeners.push(listener);
    }
    Ok(listeners)
}

fn listen_once(address: SocketAddr) -> std::io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn cluster_keys(config: &Config) -> anyhow::Result<Option<ClusterKeys>> {
    let Some(path) = &config.cluster.key_file else { return Ok(None) };
    let keys = key::read(path).map_err(|error| anyhow::anyhow!("cluster.key_file: {error}"))?;
    Ok(Some(keys))
}

fn context(
    config: Config,
    handler: Arc<dyn Handler>,
    opened: &Opened,
    (mesh, outward): (Option<Mesh>, Option<mailbox::Sender<Outward>>),
    keys: Option<&ClusterKeys>,
) -> anyhow::Result<(Arc<Context>, Inboxes)> {
    let shards = config.server.shards;
    let threads = thread_names(shards, mesh.is_some());
    let sid_keys = match keys {
        Some(keys) => SidKeys::new(keys),
        None => {
            let mut random = [0; 32];
            getrandom::fill(&mut random).context("the system has no randomness")?;
            SidKeys::alone(&random)
        }
    };
    let assets = Assets::new(&Options {
        path: &config.socketio.path,
        serve_client: config.socketio.serve_client,
        demo: config.server.demo,
        builtin_prefix: &config.socketio.builtin_prefix,
    });
    let metrics = Arc::new(Metrics::new(&threads));
    let tls = tls(&config, &metrics)?;
    let forgotten = forgotten(&config.store);
    let names = Names::new(config.limits.name_bytes, &config.socketio.builtin_prefix);
    let gate = Gate::new(&config, names.clone(), metrics.clone());
    let gate = gate.map_err(|error| anyhow::anyhow!("auth.jwt: {error}"))?;
    let behind = backend::start(&config, opened.generation, &metrics);
    let Behind { asked, told: webhooks } = behind.map_err(|error| anyhow::anyhow!("backend: {error}"))?;
    let (node, addresses) = (NodeId(config.cluster.ordinal), Addresses::new(&config.limits));
    let live = Live::new(ArcSwap::from_pointee(Settings::new(config)));
    let layers = Layers::around(handler, asked, &gate, (&names, &live))?;
    let (senders, inboxes) = (0..shards).map(|_| mailbox()).unzip();
    let context = Context {
        metrics,
        health: Arc::new(Health::new(&threads, clock::now())),
        threads: Threads::new(threads.len()),
        assets,
        tls,
        gate,
        api_keys: layers.api_keys,
        visits: layers.visits,
        names,
        forgotten: Arc::new(forgotten),
        layer: layers.handler.layer(),
        headers: layers.headers,
        webhooks,
        handler: layers.handler,
        node,
        generation: opened.generation,
        sid_keys,
        shards: senders,
        store: opened.store.clone(),
        mesh,
        outward,
        stop_accepting: CancellationToken::new(),
        last_call: CancellationToken::new(),
        carried: Carried::default(),
        departure: Departure::default(),
        rebalancer: Rebalancer::default(),
        pressure: Pressure::default(),
        addresses,
        connections: AtomicUsize::new(0),
        live,
    };
    Ok((Arc::new(context), inboxes))
}

/// Whether what clients publish goes out over a bridge.
fn tells_outside(config: &Config) -> bool {
    config.bridge.redis.url.is_some() && config.bridge.redis.mode.tells()
}

fn tls(config: &Config, metrics: &Metrics) -> anyhow::Result<Option<Tls>> {
    let TlsFiles { cert: Some(cert), key: Some(key) } = &config.server.tls else { return Ok(None) };
    let tls = Tls::new(cert, key, metrics).map_err(|error| anyhow::anyhow!("server.tls: {error}"))?;
    Ok(Some(tls))
}

/// Threads that show that they live, in the order of their indices (`Context::admin_thread`, `Context::mesh_thread`).
fn thread_names(shards: usize, mesh: bool) -> Vec<String> {
    let shards = (0..shards).map(|shard| format!("shard-{shard}"));
    shards.chain(["admin".to_owned()]).chain(mesh.then(|| "mesh".to_owned())).collect()
}

/// What the node knows of deleted histories.
fn forgotten(store: &Store) -> Forgotten {
    match store.kind {
        StoreKind::Sled => Forgotten::read(&store.dir),
        StoreKind::Memory => Forgotten::default(),
    }
}

fn announce(context: &Context) {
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
        // The one line a newcomer looks for; standard output, since it is the answer to the command.
        println!("Starling serves. Open http://{}/ for the demo chat.", config.server.listen);
    }
}
