//! One worker's link, from its `HELLO` to its end. The admin thread starts and ends it. In between, the thread of a shard
//! reads and writes its frames, so that the links of a node use all its cores.
//!
//! Invariants:
//! - The shards learn of a link before its first command, and of its end after its last.
//! - A worker's link is removed before its next one is registered, so the node knows where that must continue.
//! - Whatever a worker sends, and however slowly it reads, only its own link ends. The exception is a flood of bulk
//!   operations: their notifications cannot be dropped, and can overflow the queue of a worker that reads too slowly.

use std::{
    net::{Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mesh::NodeId;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::{
    carrier::Carrier,
    directory::{Directory, Port},
    liveness, quic, removals,
    socket::LinkSocket,
    transport::{End, Transport},
    vetting::Vetting,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{CauseClass, WorkerLinkEnd},
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick},
    },
    shard::{context::Context, trace::causes},
    state::{MeshStream, shutdown::Urgency},
    trace::{Kind, Note, Subject},
    worker::{batch::WorkerMessage, command::Hello, event::Event, link::Link},
};

/// How often the list of nodes is compared with the one that the worker has.
const CLUSTER_INTERVAL: Duration = Duration::from_millis(250);
/// No worker keeps more operations than this for a new link.
const WORKER_BACKLOG_BYTES_MAX: usize = 32 << 20;

/// Serves a link that another node carries for one of its workers. It may be called on any thread.
pub(crate) fn accept_carried(context: &Arc<Context>, carrier: NodeId, head: Bytes, stream: MeshStream) {
    let runtime = context.threads.runtime(context.threads.admin());
    let _entered = runtime.enter();
    let (workers, context) = (&context.workers, context.clone());
    workers.spawn(async move {
        match quic::accept(&context, carrier, &head, stream).await {
            Ok((socket, port)) => serve(context, socket, port).await,
            // Running workers dial every node that starts or stops, and report those that they cannot reach.
            Err(error) => tracing::debug!(%carrier, %error, "refused a carried link"),
        }
    });
}

/// Serves a link until it ends.
pub(crate) async fn serve(
    context: Arc<Context>,
    LinkSocket { stream, rest, local, remote, carrier }: LinkSocket,
    port: Port,
) {
    let (context, mut transport) = (&context, Transport::new(stream, &rest));
    let Some(hello) = context.workers.closing().run_until_cancelled(transport.read_hello(context)).await else {
        return;
    };
    let mut hello = match hello {
        Ok(hello) => hello,
        Err(end) => return close(context, Some(transport), end, remote).await,
    };
    hello.carrier = carrier;
    hello.is_own = context.application.worker_ids().contains(&hello.id);
    // The private ports of an instance are on loopback, whichever address its admin port has.
    let is_private = context.settings().config.has_application() && hello.is_own;
    let loopback = Ipv4Addr::LOCALHOST.into();
    hello.addresses = Some(if is_private { (loopback, loopback) } else { (remote.ip(), local.ip()) });
    tracing::info!(worker = hello.id, name = hello.name, %remote, standby = hello.standby, "worker linked");
    context.workers.end_link_of(&hello.id).await;
    let assignment = context.workers.placement().assign(&hello.id);
    let runtime = context.threads.runtime(assignment.shard());
    transport.move_to(&runtime);
    let link = match open(context, hello, &mut transport) {
        Ok(link) => link,
        Err(end) => return close(context, Some(transport), end, remote).await,
    };
    transport.set_carrier(Carrier::of(context, &link, port));
    let transport = run(context, &link, transport, &runtime, Directory::new(local, port)).await;
    let (reason, message) = link.ended().await;
    remove(context, &link, reason);
    close(context, transport, (reason, message.to_owned()), remote).await;
}

/// Registers a link, unless its worker is refused.
fn open(context: &Context, mut hello: Hello, transport: &mut Transport) -> Result<Arc<Link>, End> {
    if hello.keys.is_none() && context.settings().config.workers.has_late_keys() {
        let why = "these rules of workers.route_by need a package newer than 0.8.0: upgrade starling-worker";
        return Err((WorkerLinkEnd::Malformed, why.to_owned()));
    }
    let (id, profile) = (hello.id.clone(), hello.profile.clone());
    let register = || {
        // Written directly, because other tasks can queue frames as soon as the link is registered.
        transport.push(Event::Welcome(&welcome(context, &hello)));
        context.workers.continuity().link(&mut hello, context.workers.is_complete());
        begin_journal(context, &hello);
        let link = context.workers.insert(hello, context.settings().session.max_payload);
        link.duty().set_foreign(context.application.is_foreign(&context.settings().config, &id));
        link
    };
    let link =
        Vetting(context).accept(&id, profile.as_ref(), register).map_err(|why| (WorkerLinkEnd::Malformed, why))?;
    removals::greet(context, &link);
    context.send_to_shards(|| WorkerMessage::Linked(link.clone()));
    Vetting(context).review();
    context.metrics.workers.inc();
    context.metrics.worker_links.of(link.hello().transport()).inc();
    note_change(context, &link, "has linked");
    Ok(link)
}

/// Runs the transport on `runtime` until the link has ended. Returns the transport, unless its task has panicked.
async fn run(
    context: &Arc<Context>,
    link: &Arc<Link>,
    mut transport: Transport,
    runtime: &Handle,
    directory: Directory,
) -> Option<Transport> {
    let (own_context, own_link) = (context.clone(), link.clone());
    let mut task = pin!(runtime.spawn(async move {
        transport.run(&own_context, &own_link).await;
        transport
    }));
    let transport = crate::runtime::random::select! {
        transport = &mut task => transport,
        _ = context.workers.closing().run_until_cancelled(announce(context, link, directory)) => {
            link.end(WorkerLinkEnd::Shutdown, "the node is shutting down");
            task.await
        }
    };
    transport.inspect_err(|error| link.end(WorkerLinkEnd::Closed, error.to_string())).ok()
}

/// Unregisters a link whose last command has been passed on.
fn remove(context: &Context, link: &Link, reason: WorkerLinkEnd) {
    context.workers.continuity().unlink(&link.hello().id, link.reached(), clock::now());
    context.workers.remove(link.id());
    context.workers.journal().unlink(link.hello().source(), clock::wall_us());
    if link.silence().unconfirmed() > 0 && reason != WorkerLinkEnd::Shutdown {
        context.metrics.worker_packets_unconfirmed.inc_by(link.silence().unconfirmed());
        warn_limited!(
            packets = link.silence().unconfirmed(),
            "a worker's link ended; its last client packets may not have been handled"
        );
    }
    context.send_to_shards(|| WorkerMessage::Unlinked(link.id()));
    Vetting(context).review();
    context.metrics.workers.dec();
    context.metrics.worker_links.of(link.hello().transport()).dec();
    match causes::departure(context, link) {
        Some(cause) if cause.class() == CauseClass::Crash && link.duty().has_served() => {
            context.metrics.worker_crashes.inc();
            context.trace.add(Note::caused(Kind::Crash, Subject::default(), &cause));
        }
        Some(_) | None => note_change(context, link, "has stopped"),
    }
}

/// Records a change of the workers, unless the supervisor records it as part of a deploy.
fn note_change(context: &Context, link: &Link, change: &str) {
    if link.is_serving() && !context.reloads.report(None).is_some_and(|reload| reload.running) {
        context.trace.add(Note::general(Kind::Deploy, &format!("the worker {} {change}", link.hello().name)));
    }
}

/// Reports why a link has ended, and closes its connection.
async fn close(context: &Context, transport: Option<Transport>, (reason, message): End, remote: SocketAddr) {
    context.metrics.worker_links_ended.of(reason).inc();
    let is_normal = matches!(reason, WorkerLinkEnd::Closed | WorkerLinkEnd::Shutdown);
    if is_normal {
        tracing::info!(%remote, reason = message, "worker link ended");
    } else {
        warn_limited!(%remote, reason = message, "ending a worker link");
    }
    let Some(mut transport) = transport else { return };
    if !is_normal {
        transport.push(Event::Error(&message));
    }
    transport.close(&context.metrics).await;
}

fn begin_journal(context: &Context, hello: &Hello) {
    let (journal, settings) = (context.workers.journal(), context.settings());
    if hello.recovery_ms > 0 {
        journal.retain_for(settings.worker_retention(hello.recovery_ms), clock::wall_us());
        context.workers.reports().note_link(hello.source(), clock::wall_us());
    }
    journal.link(hello.source(), hello.position);
}

fn welcome(context: &Context, hello: &Hello) -> Value {
    let settings = context.settings();
    let (socketio, origins) = (&settings.config.socketio, &settings.config.server.allowed_origins);
    let origins: Vec<&str> =
        origins.any.then_some("*").into_iter().chain(origins.exact.iter().map(String::as_str)).collect();
    json!({
        "node": context.node.0,
        "generation": context.generation,
        "name": settings.config.cluster.node,
        "settings": {
            "path": socketio.path,
            "cors_origins": origins,
            "max_payload": socketio.max_payload.bytes(),
            "ping_interval_ms": socketio.ping_interval.as_millis(),
            "ping_timeout_ms": socketio.ping_timeout.as_millis(),
            "allow_eio3": socketio.allow_eio3,
            "parser": "default",
            "recovery_window_ms": settings.config.workers.recovery_window.as_millis(),
            "redis": context.outbound.is_some(),
            "timings": true,
            "reports": true,
            "removals": true,
            "seen": true,
            "types": true,
            "values": true,
            "keys": settings.config.workers.has_keys(),
            "moves": settings.config.workers.has_late_keys(),
            "ping_ms": liveness::ping_interval(context, hello).as_millis(),
            "carries": context.carries_links_of(hello),
            "history": settings.config.workers.history,
            "replay": {"events": settings.config.replay.events, "rooms": settings.config.replay.rooms, "retain": settings.config.replay.retain},
        },
    })
}

/// The limits for a worker that shares this node's machine and memory.
fn limits(context: &Context) -> Value {
    // A power of two changes rarely.
    let backlog_bytes = 1_u64 << context.pressure.backlog_bytes_max().min(WORKER_BACKLOG_BYTES_MAX).ilog2();
    json!({"silence_ms": context.settings().own_pause().as_millis(), "backlog_bytes": backlog_bytes})
}

/// Sends `CLUSTER` whenever it changes. Never returns.
async fn announce(context: &Context, link: &Link, mut directory: Directory) {
    let (mut links, mut sent) = (context.workers.subscribe(), Value::Null);
    let interval = if context.is_only_node_of(link.hello()) { IDLE_TICK } else { CLUSTER_INTERVAL };
    let mut draining = false;
    let mut check = pin!(next_tick(Duration::ZERO));
    loop {
        crate::runtime::random::select! {
            () = &mut check => {
                check.set(next_tick(interval));
                let is_current = sent["guarded"] == context.workers.facts().is_guarded()
                    && (!link.hello().is_own || sent["limits"] == limits(context));
                if !directory.refresh(context).await && is_current {
                    continue;
                }
            }
            _ = links.changed() => {}
            () = context.shutdown.reaches(Urgency::Paced), if !draining => draining = true,
        }
        let linked = links.borrow_and_update().clone();
        let ids = |keep: fn(&Hello) -> bool| -> Vec<&str> {
            linked.iter().map(|link| link.hello()).filter(|hello| keep(hello)).map(|hello| &*hello.id).collect()
        };
        let mut cluster = json!({
            "nodes": directory.nodes(),
            "workers": ids(|_| true),
            "own": ids(|hello| hello.is_own),
            "guarded": context.workers.facts().is_guarded(),
            "draining": draining,
        });
        if link.hello().is_own {
            cluster["limits"] = limits(context);
        }
        if cluster != sent && !directory.nodes().is_empty() {
            link.send(Event::Cluster(&cluster));
            sent = cluster;
        }
    }
}
