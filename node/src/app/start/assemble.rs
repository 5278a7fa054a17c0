//! Builds the shared state of a node from its configuration, and connects the layers.

use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use mesh::{ClusterKeys, NodeId};
use persistence::Opened;

use super::layers::Layers;
use crate::{
    api::Keys,
    auth::{Authenticator, Revoked},
    cluster::rebalance::Rebalancer,
    config::{NodeConfig, Replay, Store, StoreKind},
    extensions::{
        admin_ui::AdminUiClients,
        backend::{self, BackendParts, Webhooks},
    },
    formats::{names::Names, sid_keys::SidKeys},
    metrics::Metrics,
    net::http_client::streaming::Origin,
    runtime::{
        clock,
        mailbox::{self, mailbox},
        pressure::Pressure,
    },
    server::{
        ClientPort, Grants, Packing,
        assets::{Assets, Options},
        tls::Tls,
    },
    shard::{
        context::Context,
        export::{Export, WebhookSink},
        handler::{Handler, Layer},
        message::Message,
    },
    state::{
        Mesh, NodeState,
        admission::Permits,
        application::Application,
        health::Health,
        reloads::Reloads,
        repair_queue::Repairs,
        replicated_set,
        settings::{Settings, SharedSettings},
        shutdown::Shutdown,
        threads::Threads,
        tombstones::Tombstones,
        withheld::Withheld,
    },
    worker::{registry::Registry, retained::RetainedNames},
};

/// The receiving end of each shard's mailbox.
pub(super) type Inboxes = Vec<mailbox::Receiver<Message>>;

/// The node's services that are layered on top of the shards. Each is passed to the tasks that use it.
#[derive(Clone)]
pub(in crate::app) struct Services {
    pub(in crate::app) port: Arc<ClientPort>,
    pub(in crate::app) admin_tls: Option<Tls>,
    /// The keys that authorize HTTP API calls.
    pub(in crate::app) api_keys: Arc<Keys>,
    /// The connected Admin UI clients.
    pub(in crate::app) visits: Arc<AdminUiClients>,
    pub(in crate::app) webhooks: Option<Arc<Webhooks>>,
    /// Moves connections to other nodes.
    pub(in crate::app) rebalancer: Arc<Rebalancer>,
}

/// Reads the keys and certificates that the configuration names, and builds the node's state.
pub(super) fn assemble(
    mut settings: Settings,
    handler: Arc<dyn Handler>,
    opened: &Opened,
    (mesh, outward): (Option<impl Into<Mesh>>, Option<mailbox::Sender<Export>>),
    keys: Option<&ClusterKeys>,
) -> anyhow::Result<(Arc<Context>, Services, Inboxes)> {
    let config = &settings.config;
    anyhow::ensure!(
        !config.workers.enabled || handler.layer() == Layer::SocketIo,
        "workers.enabled needs a handler at the Socket.IO layer"
    );
    let shards = config.server.shards;
    let threads = Threads::new(shards, mesh.is_some());
    let sid_keys = match keys {
        Some(keys) if config.secret().is_some() => SidKeys::signing_with_current(keys),
        Some(keys) => SidKeys::new(keys),
        None => {
            let mut random = [0; 32];
            getrandom::fill(&mut random).context("cannot read random bytes from the system")?;
            SidKeys::alone(&random)
        }
    };
    let port = Arc::new(client_port(config)?);
    let admin_tls =
        Tls::for_admin(&config.server.admin_tls).map_err(|error| anyhow::anyhow!("server.admin_tls: {error}"))?;
    let metrics = Arc::new(Metrics::new(&threads.names()));
    let forgotten = load_tombstones(&config.store);
    let names = Names::new(config.limits.name_bytes, &config.socketio.builtin_prefix);
    let names = if config.workers.enabled { names.without_builtins() } else { names };
    let authenticator = Authenticator::new(config, names.clone(), metrics.clone());
    let authenticator = authenticator.map_err(|error| anyhow::anyhow!("auth.jwt: {error}"))?;
    load_revocations(&authenticator, &config.store);
    let health = Arc::new(Health::new(&threads.names(), clock::now()));
    let behind = backend::start(config, opened.generation, &metrics, health.clone());
    let BackendParts { hooks, webhooks } = behind.map_err(|error| anyhow::anyhow!("backend: {error}"))?;
    let node = NodeId(config.cluster.ordinal);
    let (workers, withheld) = (registry(config, shards), Arc::new(Withheld::open(config, clock::wall_ms())));
    settings.policy.retain_for_workers(workers.journal().shared_retention());
    let live = SharedSettings::new(ArcSwap::from_pointee(settings));
    let Layers { handler, headers, api_keys, visits } =
        Layers::around(handler, hooks, &authenticator, (&names, &live))?;
    let state = NodeState {
        node,
        generation: opened.generation,
        sid_keys,
        names,
        authenticator,
        permits: Permits::new(live.clone(), headers),
        live,
        pressure: Pressure::default(),
        shutdown: Shutdown::default(),
        application: Application::default(),
        reloads: Reloads::default(),
        #[cfg_attr(not(test), expect(clippy::useless_conversion, reason = "tests wrap the store"))]
        store: opened.store.clone().into(),
        repairs: Repairs::default(),
        tombstones: Arc::new(forgotten),
        withheld,
        mesh: mesh.map(Into::into),
        absences: Default::default(),
        departures: Default::default(),
        exits: Default::default(),
        heartbeats: Default::default(),
        trace: Arc::default(),
        move_policy: Default::default(),
        workers,
        metrics,
        health,
        threads,
    };
    let (shards, inboxes) = (0..shards).map(|_| mailbox()).unzip();
    let sink = webhooks.clone().map(|webhooks| webhooks as Arc<dyn WebhookSink>);
    let context =
        Arc::new(Context { state, layer: handler.layer(), handler, shards, webhooks: sink, outbound: outward });
    let rebalancer = Arc::new(Rebalancer::new(context.clone()));
    Ok((context, Services { port, admin_tls, api_keys, visits, webhooks, rebalancer }, inboxes))
}

fn client_port(config: &NodeConfig) -> anyhow::Result<ClientPort> {
    let assets = Assets::new(&Options {
        path: &config.socketio.path,
        serve_client: config.socketio.serve_client,
        demo: config.server.demo,
        builtin_prefix: &config.socketio.builtin_prefix,
    });
    let tls = Tls::for_clients(&config.server.tls, &config.server.certificates);
    let upstream = config.server.upstream.as_ref().map(Origin::new).transpose();
    Ok(ClientPort {
        grants: Grants::default(),
        packing: [if config.packs_shards() { config.server.shards } else { 0 }; 2].map(Packing::new),
        assets,
        tls: tls.map_err(|error| anyhow::anyhow!("server.tls: {error}"))?,
        upstream: upstream.map_err(|error| anyhow::anyhow!("server.upstream: {error}"))?,
    })
}

fn load_revocations(authenticator: &Authenticator, store: &Store) {
    if authenticator.accepts_tokens() && store.kind == StoreKind::Sled {
        for entry in replicated_set::read(&store.dir, Revoked::KIND) {
            authenticator.revoked_mut().add(entry);
        }
    }
}

/// Loads the tombstones, which record the rooms whose history was deleted.
fn load_tombstones(store: &Store) -> Tombstones {
    match store.kind {
        StoreKind::Sled => Tombstones::read(&store.dir),
        StoreKind::Memory => Tombstones::default(),
    }
}

/// Builds the registry of worker links, and loads the time at which each event name was added to `replay.retain`. If an
/// earlier start left a store that this node does not use, marks the retained events in that store as stale.
fn registry(config: &NodeConfig, shards: usize) -> Registry {
    let link_shards = if config.packs_shards() { 1 } else { shards };
    let workers = if config.workers.enabled { Registry::new(shards, link_shards) } else { Registry::default() };
    // The supervisor loads the file of a tentative folder once the application has listened on the folder's port.
    let is_own = config.store.kind == StoreKind::Sled && !config.has_tentative_store();
    let dir = is_own.then_some(config.store.dir.as_path());
    workers.retained_names().open(&config.replay, dir, clock::wall_ms());
    if let Some(unused) = config.launch.as_ref().and_then(|launch| launch.store.unused.as_deref()) {
        RetainedNames::default().open(&Replay::default(), Some(unused), 0);
    }
    workers
}
