//! The mesh thread. It has its own runtime, so that client load never starves gossip and links.
//!
//! Invariants:
//! - The mesh is bound before it runs, so that a port in use is a startup error.
//! - `ended` is cancelled when the thread exits for any reason, such as another process using this node's name. The
//!   node then stops.

use std::{
    net::SocketAddr,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::Context as _;
use mesh::{ClusterKeys, Driver, Mesh, NodeId};
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

use crate::{
    app::mesh_events::Peers,
    config::NodeConfig,
    net::dual_stack,
    runtime::{self, clock, time::next_tick, timers::Timers},
    shard::context::Context,
};

/// How often the thread sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often an instance resolves its seeds. Instances that started without knowing of each other meet only then.
const INSTANCE_SEED_INTERVAL: Duration = Duration::from_secs(2);

/// A mesh thread that has bound its UDP socket and waits for the node's context before it runs.
pub(super) struct MeshThread {
    context: mpsc::Sender<(Arc<Context>, Peers)>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl MeshThread {
    /// Passes the node's context to the thread, which starts the mesh.
    pub(super) fn run(self, context: Arc<Context>, peers: Peers) -> JoinHandle<anyhow::Result<()>> {
        // The send fails only if the thread has exited. The caller gets that error when it joins the thread.
        let _ = self.context.send((context, peers));
        self.thread
    }
}

/// Starts the thread and binds the mesh on it.
pub(super) fn bind(
    config: &NodeConfig,
    keys: &ClusterKeys,
    generation: u64,
    end: &CancellationToken,
    ended: &CancellationToken,
) -> anyhow::Result<(Mesh, MeshThread)> {
    let cluster = &config.cluster;
    let node = NodeId(cluster.ordinal);
    let listen = dual_stack::bindable(cluster.mesh_listen);
    let mut settings = mesh::Config::new(node, &cluster.node, generation, keys.clone(), listen);
    settings.advertise = advertised(config);
    settings.seeds.clone_from(&cluster.seeds);
    settings.zone.clone_from(&cluster.zone);
    settings.refuses_other_services = config.has_cluster_variable();
    if config.is_instance() {
        settings.forgets_unlisted = true;
        settings.timings.seed_retry = INSTANCE_SEED_INTERVAL;
        settings.timings.seed_refresh = INSTANCE_SEED_INTERVAL;
    }
    let (bound, binding) = mpsc::channel();
    let (context, contexts) = mpsc::channel();
    let end = end.clone();
    let ended = ended.clone().drop_guard();
    let thread = thread::Builder::new().name("mesh".into()).spawn(move || -> anyhow::Result<()> {
        let _ended = ended;
        let runtime = runtime::single_threaded()?;
        LocalSet::new().block_on(&runtime, async move {
            settings.timers = Some(Arc::new(Timers::start()?));
            let driver = mesh::bind(settings)?;
            // The send fails only if the thread that starts the node has aborted startup.
            let _ = bound.send(driver.handle());
            match contexts.recv() {
                Ok((context, peers)) => run(driver, context, peers, end).await,
                Err(_) => Ok(()),
            }
        })
    })?;
    match binding.recv() {
        Ok(mesh) => Ok((mesh, MeshThread { context, thread })),
        Err(_) => match thread.join() {
            Ok(result) => {
                result.with_context(|| format!("the mesh could not be bound to {}", cluster.mesh_listen))?;
                anyhow::bail!("the mesh thread exited during startup")
            }
            Err(_) => anyhow::bail!("the mesh thread panicked"),
        },
    }
}

/// The address to advertise. Of two readings of `cluster.advertise`, one that is an address of this host is preferred.
fn advertised(config: &NodeConfig) -> Option<SocketAddr> {
    let readings: Vec<_> = config.cluster.advertise?.readings().collect();
    let local = readings.iter().find(|address| readings.len() > 1 && mesh::dns::is_local(address.ip()));
    local.or(readings.first()).copied()
}

async fn run(driver: Driver, context: Arc<Context>, peers: Peers, end: CancellationToken) -> anyhow::Result<()> {
    context.threads.register(context.threads.mesh());
    let heartbeats = async {
        loop {
            context.health.beat(context.threads.mesh(), clock::now());
            next_tick(HEARTBEAT_INTERVAL).await;
        }
    };
    tokio::select! {
        result = driver.run(peers, end) => result.context("the mesh gave up"),
        () = heartbeats => Ok(()),
    }
}
