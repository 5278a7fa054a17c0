//! The lifecycle of a node. It starts the store, the mesh, the shards and the admin port, and stops them in reverse.
//!
//! `start` builds the state and spawns the threads, and `join` waits for the cluster. `shard_thread` is the event loop
//! of a shard, and `mesh_events` routes what peers send to the shards. `reload` applies a changed configuration.
//! `stale_disk` finds out whether the disk may have missed an erasure.
//! `drain`, `handover`, `last_pages`, `last_statuses` and `saved_journal` are the graceful shutdown.
//! `supervisor` runs the application of `starling start`, and `worker_tasks` lists the tasks of worker mode.
//!
//! Invariants:
//! - Startup errors occur before any client is served, each with a one-sentence message.
//! - Shutdown begins by failing readiness and ends by closing the store.
//! - The last write to the store is the clean shutdown marker.

mod drain;
mod handover;
mod join;
mod last_pages;
mod last_statuses;
mod mesh_events;
mod reload;
mod saved_journal;
mod shard_thread;
#[cfg(test)]
mod simulation;
mod stale_disk;
mod start;
mod supervisor;
mod worker_tasks;

use std::{any::Any, sync::Arc, thread::JoinHandle, time::Duration};

use anyhow::Context as _;
use futures_util::future::OptionFuture;
use mesh::RunError;
use parking_lot::Mutex;
use tokio::{
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
    sync::Semaphore,
    time::Instant,
};

use crate::{
    api::{self, WorkerPort},
    app::{
        reload::{ConfigReloader, Hangup, SetFilter},
        shard_thread::SavedSlots,
    },
    auth,
    cluster::{
        Cluster, Sampler,
        auth_admin::AuthAdmin,
        key,
        rebalance::{Coordinator, automatic},
        revocation::Revocations,
    },
    config::{NodeConfig, preflight},
    extensions::{
        admin_ui,
        backend::{Webhooks, backup_node, socket_backup},
        redis,
    },
    links,
    runtime::{self, clock, echo::Echo, time::next_tick, timers::Timers},
    server::tls,
    shard::{
        context::Context,
        handler::{self, Handler, NoHandler},
    },
    state::{anti_entropy, memory, repair, shutdown::Urgency},
};
pub(crate) use saved_journal::has_saved_journal;
use start::{Node, Services, Serving, Started};
#[cfg(test)]
pub(crate) use start::{gateway_alone, gateway_with_inbox, parts_alone};
use supervisor::Supervisor;
pub(crate) use supervisor::{ApplicationExit, release_links};

/// How often the admin thread sends a heartbeat and checks the store's status.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long shutdown waits for the remaining webhooks to be delivered.
const WEBHOOK_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a node until SIGTERM or SIGINT. On SIGHUP, it reads the configuration's sources again.
///
/// # Errors
/// The node could not start, or could not stop cleanly. The message explains what to do.
pub fn serve(config: impl Into<NodeConfig>) -> anyhow::Result<()> {
    serve_with(config, NoHandler)
}

/// Runs a node with an embedded `handler` until SIGTERM or SIGINT.
///
/// # Errors
/// As for [`serve`].
pub fn serve_with(config: impl Into<NodeConfig>, handler: impl Handler) -> anyhow::Result<()> {
    let mut config: NodeConfig = config.into();
    let (set_filter, _flush) = start::log(&config.log)?;
    preflight::descriptors(&config, &config.origins)?;
    let (handler, mut earlier): (Arc<dyn Handler>, u64) = (Arc::new(handler), 0);
    loop {
        // Each start attempt has its own runtime, so that a failed attempt leaves no connections open.
        let runtime = runtime::single_threaded()?;
        let result = runtime.block_on(run(config.clone(), handler.clone(), set_filter.clone(), earlier));
        if result.as_ref().is_err_and(anyhow::Error::is::<NumberTaken>) && config.redraw() {
            tracing::warn!(now = config.cluster.ordinal, "another node has this node's number; drew another");
            preflight::claim_volume(&config);
            continue;
        }
        match result.as_ref().err().and_then(anyhow::Error::downcast_ref) {
            Some(behind @ GenerationBehind(later)) if *later > earlier => {
                tracing::warn!("{behind}; starting again with a higher generation");
                earlier = *later;
            }
            Some(_) | None => return result,
        }
    }
}

/// The cluster remembers a later generation of this node than the current process has. This happens when a clock ran
/// ahead and the disk that recorded that generation was replaced. The node can restart with a higher generation. If the
/// other process is in fact running, the cluster then refuses this one as a duplicate.
#[derive(Debug, thiserror::Error)]
#[error("the cluster remembers a later generation of this node: {0}")]
struct GenerationBehind(u64);

/// Another process has the number of this instance, which has not served yet.
#[derive(Debug, thiserror::Error)]
#[error("another node has this node's number")]
struct NumberTaken;

/// Runs the node until it has shut down. Its generation (process run number) is chosen to be above `earlier`.
async fn run(config: NodeConfig, handler: Arc<dyn Handler>, set_filter: SetFilter, earlier: u64) -> anyhow::Result<()> {
    Timers::start()?;
    // Handle SIGXFSZ, so that exceeding the file size limit gives the store an error instead of killing the process.
    let _file_size_signal = signal(SignalKind::from_raw(start::SIGXFSZ))?;
    let terminate = signal(SignalKind::terminate())?;
    let interrupt = signal(SignalKind::interrupt())?;
    let previous = saved_journal::LastRun::of(&config.store.dir);
    let hangup = Hangup::listen(&config)?;
    redis::check_before_start(&config).await?;
    let Started { node, admin, worker_port, keys } = start::begin(config, handler, earlier)?;
    let (context, services) = (node.context.clone(), node.services.clone());
    let probe = worker_port.as_ref().map(WorkerPort::probe);
    key::retired::load(&context);
    saved_journal::load(&context, &previous);
    worker_tasks::load(&context);
    let configuration = ConfigReloader::new(&context, services.api_keys.clone(), set_filter);
    let (revocations, webhooks) = (Revocations(&context), services.webhooks.as_deref());
    // The admin port is served from before the first client until after the last, so startup and shutdown can be
    // observed.
    tokio::select! {
        result = serve_until_shutdown(node, probe) => result,
        () = serve_admin(&context, &services, admin, worker_port) => Ok(()),
        () = heartbeat(&context) => Ok(()),
        () = repair::run(&context) => Ok(()),
        () = join::watch(&context) => Ok(()),
        () = stale_disk::watch(&context) => Ok(()),
        () = services.rebalancer.run() => Ok(()),
        () = automatic::run(Coordinator::new(context.clone(), services.rebalancer.clone())) => Ok(()),
        () = configuration.run(&context, hangup) => Ok(()),
        () = tls::watch([services.port.tls.as_ref(), services.admin_tls.as_ref()], &context.metrics) => Ok(()),
        () = auth::watch(&context.authenticator) => Ok(()),
        () = anti_entropy::run_anti_entropy(&context, &revocations) => Ok(()),
        () = key::watch(&context, keys) => Ok(()),
        () = key::retired::keep(&context) => Ok(()),
        () = services.api_keys.watch(&context.metrics) => Ok(()),
        () = anti_entropy::run_anti_entropy(&context, &*context.tombstones) => Ok(()),
        () = worker_tasks::run(&context) => Ok(()),
        () = api::usage::watch(&context) => Ok(()),
        () = anti_entropy::run_anti_entropy(&context, context.tombstones.marks()) => Ok(()),
        () = memory::watch(&context) => Ok(()),
        () = admin_ui::serve_pages(&context, &services.visits, &services.api_keys) => Ok(()),
        () = socket_backup::replicate(&context, webhooks) => Ok(()),
        () = backup_node::report_lost_sockets(&context, webhooks) => Ok(()),
        () = listen_for_signals(terminate, interrupt, &context) => Ok(()),
    }
}

/// Joins the cluster, serves clients until shutdown is requested, then shuts down.
async fn serve_until_shutdown(node: Node, probe: Option<api::PeerProbe>) -> anyhow::Result<()> {
    let (context, webhooks) = (node.context.clone(), node.services.webhooks.clone());
    tokio::select! {
        biased;
        () = node.ended.cancelled() => return abort_startup(&context, node),
        () = join::wait(&context, &node.listeners, probe.as_ref()) => {}
        () = context.shutdown.reaches(Urgency::Paced) => return stop_waiting(&context, node).await,
    }
    if let Err(refusal) = supervisor::check_client_port(&context) {
        return stop_waiting(&context, node).await.and(Err(refusal));
    }
    tokio::join!(key::retired::fetch(&context), stale_disk::check(&context));
    context.handler.on_start(&handler::Node::new(context.clone()));
    auth::issuer::wait_for_first_keys(&context.authenticator).await;
    let serving = start::serve_clients(node)?;
    let application = Supervisor::start(&context);
    tokio::select! {
        () = context.shutdown.reaches(Urgency::Paced) => {}
        () = serving.ended.cancelled() => tracing::error!("a thread exited unexpectedly; stopping"),
    }
    stop(&context, webhooks.as_deref(), serving, application).await
}

/// Shuts down a node that has not joined its cluster. Its shards never start, so its slots keep their epochs.
async fn stop_waiting(context: &Context, node: Node) -> anyhow::Result<()> {
    if let Some(mesh) = &context.mesh {
        mesh.drain().await;
        mesh.leave().await;
    }
    node.end.mesh.cancel();
    abort_startup(context, node)?;
    tracing::info!("stopped");
    Ok(())
}

/// Cleans up when the mesh stopped before any client was served, for example because another process already runs with
/// this node's identity.
fn abort_startup(context: &Context, node: Node) -> anyhow::Result<()> {
    let mut slots = node.saved_slots();
    let ended = node.mesh.map_or(Ok(()), join_mesh);
    let later = ended.as_ref().err().and_then(|error| error.downcast_ref::<RunError>()?.later_generation());
    let is_taken = context.settings().config.is_instance() && ended.as_ref().is_err_and(anyhow::Error::is::<RunError>);
    if is_taken {
        // Another running node may have this node's number, so the data directory may be a copy of that node's. Save no
        // slot state, because it would describe the other node's roles.
        slots.clear();
    }
    let closed = save_slots(context, slots).and(context.store.close().context("the store was not closed cleanly"));
    let ended = later.map_or(ended, |later| Err(GenerationBehind(later).into()));
    if is_taken { ended.context(NumberTaken) } else { ended.and(closed) }
}

/// Starts a graceful shutdown at the first signal and speeds it up at each further signal. Never returns.
async fn listen_for_signals(mut terminate: Signal, mut interrupt: Signal, context: &Context) {
    let mut echo = Echo::default();
    loop {
        let signal = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        // A script may send SIGTERM twice on purpose.
        if echo.is_new(clock::now()) || (signal == "SIGTERM" && !context.settings().config.has_application()) {
            if signal == "SIGTERM" && may_linger(context) {
                context.application.lingering().before_stop().cancel();
            } else {
                context.shutdown.escalate(signal);
            }
        }
    }
}

/// Whether the shutdown may be postponed so that the application keeps serving its clients (`drain.linger`). The
/// supervisor then decides when the shutdown begins.
fn may_linger(context: &Context) -> bool {
    let is_first =
        context.shutdown.urgency() == Urgency::None && !context.application.lingering().before_stop().is_cancelled();
    is_first && context.application.has_worker() && !context.settings().config.drain.linger.is_zero()
}

async fn heartbeat(context: &Context) {
    context.threads.register(context.threads.admin());
    loop {
        context.note_store();
        context.health.beat(context.threads.admin(), clock::now());
        next_tick(HEARTBEAT_INTERVAL).await;
    }
}

/// Returns the callback that samples metrics before each scrape.
fn refresh(context: Arc<Context>) -> Arc<dyn Fn() + Send + Sync> {
    let sampler = Mutex::new(Sampler::default());
    Arc::new(move || sampler.lock().sample(&context))
}

async fn serve_admin(context: &Arc<Context>, services: &Services, listener: TcpListener, workers: Option<WorkerPort>) {
    let state = api::State {
        health: context.health.clone(),
        metrics: context.metrics.clone(),
        node: handler::Node::new(context.clone()),
        context: context.clone(),
        cluster: Arc::new(Cluster::new(context.clone())),
        rebalance: Arc::new(Coordinator::new(context.clone(), services.rebalancer.clone())),
        rights: Arc::new(AuthAdmin(context.clone())),
        keys: services.api_keys.clone(),
        taps: Arc::new(Semaphore::new(api::TAPS_MAX)),
        loopback: context.settings().config.server.admin_listen.ip().is_loopback(),
        refresh: refresh(context.clone()),
        now: clock::now,
    };
    let balancers = context.settings().config.server.proxy_protocol.then(|| {
        let context = context.clone();
        Arc::new(move |address| context.settings().config.server.trusted_proxies.contains(address)) as api::Balancers
    });
    let workers = OptionFuture::from(workers.map(|port| port.serve(state.clone())));
    tokio::join!(api::serve(listener, state, balancers, services.admin_tls.clone()), workers);
}

/// Shuts the node down, in the reverse order of startup.
async fn stop(
    context: &Arc<Context>,
    webhooks: Option<&Webhooks>,
    serving: Serving,
    application: Supervisor,
) -> anyhow::Result<()> {
    let Serving { shards, mesh, bridge, end, .. } = serving;
    let handed_over = drain::leave(context, &application).await;
    last_statuses::send(context).await;
    let (stop_began, started) = (Instant::now(), application.stop().await);
    drain::finish_pages(context, stop_began).await;
    tokio::join!(context.workers.close(), links::emitters::flush(context));
    end.shards.cancel();
    let saved = join_shards(shards);
    end.bridge.cancel();
    if bridge.is_some_and(|bridge| bridge.join().is_err()) {
        tracing::error!("the bridge thread panicked");
    }
    if let Some(webhooks) = webhooks {
        webhooks.finish(WEBHOOK_FLUSH_TIMEOUT).await;
    }
    stale_disk::record(context);
    if let Some(handle) = &context.mesh {
        handle.leave().await;
    }
    end.mesh.cancel();
    let left = mesh.map_or(Ok(()), join_mesh);
    // Flush acknowledged messages even if an earlier step failed.
    let stored = match saved {
        Ok(saved) => save_slots(context, saved),
        Err(error) => Err(error),
    };
    drain::flush_store(context).await;
    if stored.is_ok() {
        saved_journal::save(context);
    }
    let closed = context.store.close().context("the store was not closed cleanly");
    started.and(stored).and(closed).and(left).and(handed_over)?;
    tracing::info!("stopped");
    Ok(())
}

fn join_shards(shards: Vec<JoinHandle<std::io::Result<SavedSlots>>>) -> anyhow::Result<SavedSlots> {
    let mut saved = SavedSlots::new();
    for shard in shards {
        match shard.join() {
            Ok(slots) => saved.extend(slots.context("a shard failed")?),
            Err(panic) => anyhow::bail!("a shard panicked; recent history may be missing: {}", panic_message(&*panic)),
        }
    }
    Ok(saved)
}

fn join_mesh(thread: JoinHandle<anyhow::Result<()>>) -> anyhow::Result<()> {
    match thread.join() {
        Ok(result) => result.context("the mesh failed"),
        Err(panic) => anyhow::bail!("the mesh thread panicked: {}", panic_message(&*panic)),
    }
}

/// The message of a thread's panic. The final error repeats it, because the log of the shutdown follows the panic.
fn panic_message(panic: &dyn Any) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

fn save_slots(context: &Context, saved: SavedSlots) -> anyhow::Result<()> {
    let written = saved.into_iter().try_for_each(|(slot, value)| context.store.put_meta(slot, value));
    written.context("the state of a slot was not kept: writing it to the store failed")
}
