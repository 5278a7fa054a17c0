//! Status and operations that span nodes. This layer implements the traits of the admin port.
//!
//! - Status: this file, `load`, `placement`, `changes`.
//! - Moving connections: `rebalance`, and `shedder`, which a drain also uses.
//! - Keys and tokens: `key` (rotation of the cluster key), `auth_admin` (explain and revoke), `revocation`.
//!
//! Invariants:
//! - Reports take bounded time: a peer that does not reply is listed in `silent`.
//! - A node without a mesh is reported as a cluster of one that owns every slot.

pub(crate) mod auth_admin;
pub(crate) mod key;
pub(crate) mod revocation;
pub(crate) mod shedder;

use std::{sync::Arc, time::Duration};

use mesh::{
    LANES, Mesh, NodeId, SLOTS, View,
    slot::COPIES,
    wire::request::{Load, NodeMetrics, OpenSlots, Request},
};

use persistence::Status;
use prometheus_client::metrics::gauge::Gauge;

use crate::{
    api::{
        BoxFuture, ClusterInfo, ClusterReport, LinkReport, LinkState, MemberReport, MemberState, OpenReport,
        PlacementReport,
    },
    logging::log_queue,
    metrics::{self, Label as _, Lane, MeshRefusal},
    platform,
    runtime::clock,
    shard::context::Context,
    state::{health::Condition, peers::Census, threads},
};

mod changes;
mod load;
mod placement;
pub(crate) mod rebalance;

pub(crate) use changes::changes;
pub(crate) use load::load;

/// How long a peer has to reply to a status request.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// This node's connection count, slot counts and version.
pub(crate) fn node_stats(context: &Context) -> NodeMetrics {
    let connections = context.open_connections() as u64;
    let slots = context.mesh.as_ref().map_or(u64::from(SLOTS), |mesh| u64::from(slots(&mesh.view(), context.node)));
    NodeMetrics { connections, slots, open: open(&context.metrics), version: env!("CARGO_PKG_VERSION").to_owned() }
}

/// Reads this node's slot counts by role from the gauges that the shards update about once per second.
fn open(metrics: &metrics::Metrics) -> OpenSlots {
    let count = |gauge: &Gauge| u32::try_from(gauge.get()).unwrap_or(0);
    OpenSlots {
        owned: count(metrics.slots_open.of(metrics::SlotRole::Owner)),
        in_sync: count(metrics.slots_open.of(metrics::SlotRole::Replica)),
        syncing: count(metrics.slots_open.of(metrics::SlotRole::Syncing)),
        witness: count(metrics.slots_open.of(metrics::SlotRole::Witness)),
        single_copy: count(&metrics.slots_single_copy),
    }
}

/// Implements the admin port's cluster reports and rebalancing.
pub(crate) struct Cluster {
    context: Arc<Context>,
}

impl Cluster {
    pub(crate) fn new(context: Arc<Context>) -> Cluster {
        Cluster { context }
    }

    fn alone(&self) -> ClusterReport {
        let member = MemberReport {
            node: self.context.settings().config.cluster.node.clone(),
            ordinal: self.context.node.0,
            generation: self.context.generation,
            state: self.own_state(),
            left: false,
            connections: None,
            slots: u32::from(SLOTS),
            address: None,
            version: None,
            open: None,
            load: Some(load::report(&load(&self.context))),
        };
        let members = vec![with_stats(member, Some(node_stats(&self.context)))];
        ClusterReport { members, copies: COPIES, ..ClusterReport::default() }.summarize()
    }

    fn own_state(&self) -> MemberState {
        if self.context.health.is(Condition::Draining) { MemberState::Draining } else { MemberState::Alive }
    }

    async fn report(&self, mesh: &Mesh) -> ClusterReport {
        let view = mesh.view();
        let mut requests = Vec::new();
        for member in view.members.iter().chain(&view.outside) {
            // Send all requests before awaiting a reply, so that the total time is that of the slowest node.
            let send = |request: Request<'_>| mesh.request(member.node, request.encode(), STATUS_TIMEOUT);
            let is_other = member.node != self.context.node;
            requests.push((member, is_other.then(|| (send(Request::Figures), send(Request::Load)))));
        }
        let mut report = ClusterReport { view: view.version, copies: COPIES, ..ClusterReport::default() };
        for (member, replies) in requests {
            let (figures, load) = match replies {
                None => (Some(node_stats(&self.context)), Some(load(&self.context))),
                Some((figures, load)) => {
                    let (figures, load) = tokio::join!(figures, load);
                    let figures = figures.ok().and_then(|body| NodeMetrics::decode(&body).ok());
                    (figures, load.ok().and_then(|body| Load::decode(&body).ok()))
                }
            };
            let state = member_state(member.state);
            if figures.is_none() && state != MemberState::Down {
                report.silent.push(member.name.clone());
            }
            let member = MemberReport {
                node: member.name.clone(),
                ordinal: member.node.0,
                generation: member.generation,
                state,
                left: member.left,
                connections: None,
                slots: slots(&view, member.node),
                address: Some(member.addr.to_string()),
                version: None,
                open: None,
                load: load.as_ref().map(load::report),
            };
            report.members.push(with_stats(member, figures));
        }
        report.members.sort_by_key(|member| member.ordinal);
        report.links = links(mesh, &view);
        report.summarize()
    }
}

/// Adds the statistics that a member reported, if it replied.
fn with_stats(member: MemberReport, node_stats: Option<NodeMetrics>) -> MemberReport {
    let Some(NodeMetrics { connections, open, version, .. }) = node_stats else { return member };
    let OpenSlots { owned, in_sync: replica, syncing, witness, single_copy } = open;
    let open = Some(OpenReport { owned, replica, syncing, witness, single_copy });
    MemberReport { connections: Some(connections), version: Some(version), open, ..member }
}

impl ClusterInfo for Cluster {
    fn cluster(&self) -> BoxFuture<'_, ClusterReport> {
        Box::pin(async move {
            match &self.context.mesh {
                Some(mesh) => self.report(mesh).await,
                None => self.alone(),
            }
        })
    }

    fn placement<'a>(&'a self, namespace: &'a str, room: &'a str) -> BoxFuture<'a, PlacementReport> {
        Box::pin(self.place(namespace, room))
    }
}

fn slots(view: &View, node: NodeId) -> u32 {
    u32::try_from((0..SLOTS).filter(|slot| view.table.owner(*slot) == Some(node)).count()).unwrap_or(0)
}

fn name(view: &View, node: NodeId) -> String {
    let member = view.members.iter().chain(&view.outside).find(|member| member.node == node);
    member.map_or_else(|| node.to_string(), |member| member.name.clone())
}

fn links(mesh: &Mesh, view: &View) -> Vec<LinkReport> {
    let report = |link: mesh::LinkInfo| LinkReport {
        node: name(view, link.node),
        rtt_us: u64::try_from(link.rtt.as_micros()).unwrap_or(u64::MAX),
        state: link_state(view, &link),
    };
    mesh.links().into_iter().map(report).collect()
}

/// Reports a link to a suspect or down node as down, because such a link stays open until its idle timeout.
fn link_state(view: &View, link: &mesh::LinkInfo) -> LinkState {
    let mut members = view.members.iter().chain(&view.outside);
    let state = members.find(|member| member.node == link.node).map(|member| member.state);
    match (link.state, state) {
        (mesh::LinkState::Missing, _) => LinkState::Connecting,
        (mesh::LinkState::Up, Some(mesh::MemberState::Suspect | mesh::MemberState::Down)) => LinkState::Down,
        (mesh::LinkState::Up, _) => LinkState::Up,
    }
}

fn member_state(state: mesh::MemberState) -> MemberState {
    match state {
        mesh::MemberState::Alive => MemberState::Alive,
        mesh::MemberState::Suspect => MemberState::Suspect,
        mesh::MemberState::Draining => MemberState::Draining,
        mesh::MemberState::Down => MemberState::Down,
    }
}

/// Fills the metrics that have a series for each linked worker.
fn sample_workers(context: &Context) {
    let (metrics, now) = (&context.metrics, clock::now());
    metrics.worker_blocked_seconds.clear();
    metrics.worker_busy_seconds.clear();
    metrics.worker_wait_seconds.clear();
    for link in context.workers.links().iter() {
        let [worker, name] = [("worker", link.hello().id.clone()), ("name", link.hello().name.clone())];
        if let Some(blocked) = link.blocked_ms().map(Duration::from_millis) {
            metrics.worker_blocked_seconds.get_or_create(&[worker.clone(), name.clone()]).inc_by(blocked.as_secs_f64());
        }
        if let Some(busy) = link.busy().total() {
            metrics.worker_busy_seconds.get_or_create(&[worker.clone(), name.clone()]).inc_by(busy.as_secs_f64());
        }
        if link.is_probed() {
            let labels = [worker, name, ("event", link.wait().slow_event(now).unwrap_or_default())];
            metrics.worker_wait_seconds.get_or_create(&labels).set(link.wait().duration(now).as_secs_f64());
        }
    }
}

/// Samples metrics at scrape time. It keeps the previous values in order to turn per-link counters, which restart with
/// each link, into monotonic counters.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    seen: std::collections::BTreeMap<NodeId, [mesh::LaneInfo; LANES as usize]>,
    store: persistence::Stats,
    store_stalls: u64,
    mesh: mesh::Stats,
    udp_drops: u64,
    /// The version of the last membership view.
    view: u64,
    threads: threads::BusySampler,
}

impl Sampler {
    /// Updates the metrics that are sampled instead of counted. Call before every scrape.
    pub(crate) fn sample(&mut self, context: &Context) {
        let metrics = &context.metrics;
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let mailboxes: usize = context.shards.iter().map(crate::runtime::mailbox::Sender::bytes).sum();
        metrics.mailbox_bytes.of(metrics::Queue::Shard).set(bytes(mailboxes as u64));
        let limit = context.settings().config.limits.connections;
        metrics.connections_limit.set(bytes(limit as u64));
        let queued: usize = context.workers.links().iter().map(|link| link.queued_bytes()).sum();
        metrics.worker_queue_bytes.set(bytes(queued as u64));
        let refusing = context.workers.links().iter().filter_map(|link| context.workers.refusals_of(link)).count();
        metrics.workers_refusing.set(bytes(refusing as u64));
        metrics.trace_record_bytes.set(bytes(context.trace.record_bytes() as u64));
        sample_workers(context);
        metrics.slots_owned.set(bytes(node_stats(context).slots));
        self.threads.sample(&context.threads, &metrics.runtime_busy_ratio, clock::now());
        let census = Census::of(context);
        metrics.cluster_nodes_expected.set(bytes(census.expected() as u64));
        metrics.cluster_nodes_missing.set(bytes(census.missing() as u64));
        metrics.log_lines_dropped.inc_by(log_queue::STDERR.dropped() - metrics.log_lines_dropped.get());
        self.sample_store(metrics, context);
        if let Some(mesh) = &context.mesh {
            self.sample_mesh(metrics, mesh);
        }
    }

    fn sample_store(&mut self, metrics: &metrics::Metrics, context: &Context) {
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let now = context.store.stats();
        let before = std::mem::replace(&mut self.store, now.clone());
        metrics.store_open.set(i64::from(context.store.status() == Status::Ok));
        metrics.store_open_seconds.set(Duration::from_micros(now.open_micros).as_secs_f64());
        metrics.history_bytes.set(bytes(now.live_bytes));
        metrics.store_disk_bytes.set(bytes(now.disk_bytes));
        metrics.store_free_bytes.set(bytes(now.free_bytes));
        metrics.store_limit_bytes.set(bytes(context.settings().config.store.max_bytes.0));
        metrics.store_queue_bytes.set(bytes(now.queue_bytes));
        metrics.mailbox_bytes.of(metrics::Queue::Store).set(bytes(now.queue_bytes));
        let commits = std::array::from_fn(|class| now.commits[class] - before.commits[class]);
        let took = Duration::from_micros(now.commit_micros - before.commit_micros);
        metrics.history_append_duration_seconds.add(&commits, took);
        metrics.store_errors.inc_by(now.errors - before.errors);
        let stalls = context.store.stalls();
        metrics.store_stalls.inc_by(stalls - std::mem::replace(&mut self.store_stalls, stalls));
        metrics.store_reopens.inc_by(now.reopens - before.reopens);
        metrics.store_quarantines.inc_by(now.quarantines - before.quarantines);
        metrics.store_damaged_sections.inc_by(now.damaged - before.damaged);
        metrics.store_damaged_messages.set(bytes(context.store.damaged_slots().values().sum::<usize>() as u64));
    }

    fn sample_counters(&mut self, metrics: &metrics::Metrics, mesh: &Mesh) {
        let now = mesh.stats();
        let before = std::mem::replace(&mut self.mesh, now.clone());
        for (reason, label) in MeshRefusal::ALL.iter().enumerate() {
            metrics.mesh_refused.of(*label).inc_by(now.refused[reason] - before.refused[reason]);
        }
        metrics.mesh_reconnects.inc_by(now.links_down - before.links_down);
        metrics.gossip_probe_failures.inc_by(now.probes_failed - before.probes_failed);
        metrics.mesh_udp_receive_buffer_bytes.set(i64::try_from(now.receive_buffer).unwrap_or(i64::MAX));
        // The count can decrease if the kernel's UDP table could not be read, so keep the highest count seen.
        let drops = platform::udp_drops(mesh.address().port()).unwrap_or(0);
        metrics.mesh_udp_drops.inc_by(drops.saturating_sub(self.udp_drops));
        self.udp_drops = self.udp_drops.max(drops);
        metrics.mesh_skipped.inc_by(now.frames_skipped - before.frames_skipped);
        metrics.forwarded_bytes.of(metrics::Direction::Out).inc_by(now.pipe_bytes_sent - before.pipe_bytes_sent);
        metrics.forwarded_bytes.of(metrics::Direction::In).inc_by(now.pipe_bytes_received - before.pipe_bytes_received);
    }

    fn sample_mesh(&mut self, metrics: &metrics::Metrics, mesh: &Mesh) {
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let links = mesh.links();
        let view = mesh.view();
        metrics.cluster_changes.inc_by(view.version - std::mem::replace(&mut self.view, view.version));
        for (state, label) in [
            (LinkState::Up, metrics::LinkState::Up),
            (LinkState::Connecting, metrics::LinkState::Connecting),
            (LinkState::Down, metrics::LinkState::Down),
        ] {
            let number = links.iter().filter(|link| link_state(&view, link) == state).count();
            metrics.mesh_links.of(label).set(count(number));
        }
        for (number, label) in Lane::ALL.iter().enumerate() {
            let queued = links.iter().map(|link| link.lanes[number].queued_bytes).sum();
            metrics.mesh_queue_bytes.of(*label).set(count(queued));
        }
        metrics.mesh_rtt_seconds.set(links.iter().map(|link| link.rtt.as_secs_f64()).fold(0.0, f64::max));
        for link in &links {
            let before = self.seen.insert(link.node, link.lanes).unwrap_or_default();
            for ((now, before), lane) in link.lanes.iter().zip(&before).zip(Lane::ALL) {
                // A value that decreased belongs to a new link, which started at zero.
                let rise = |counter: fn(&mesh::LaneInfo) -> u64| {
                    counter(now).checked_sub(counter(before)).unwrap_or_else(|| counter(now))
                };
                let (frames, bytes) = (rise(|lane| lane.sent_frames), rise(|lane| lane.sent_bytes));
                metrics.mesh_lane_frames.of(*lane).inc_by(frames);
                metrics.mesh_lane_bytes.of(*lane).inc_by(bytes);
                metrics.mesh_lane_refused.of(*lane).inc_by(rise(|lane| lane.refused));
                metrics.mesh_frames.of(metrics::Direction::Out).inc_by(frames);
                metrics.mesh_bytes.of(metrics::Direction::Out).inc_by(bytes);
                metrics.mesh_frames.of(metrics::Direction::In).inc_by(rise(|lane| lane.received_frames));
                metrics.mesh_bytes.of(metrics::Direction::In).inc_by(rise(|lane| lane.received_bytes));
            }
        }
        self.sample_counters(metrics, mesh);
        for (state, label) in [
            (mesh::MemberState::Alive, metrics::MemberState::Alive),
            (mesh::MemberState::Suspect, metrics::MemberState::Suspect),
            (mesh::MemberState::Draining, metrics::MemberState::Draining),
            (mesh::MemberState::Down, metrics::MemberState::Down),
        ] {
            let members = view.members.iter().chain(&view.outside);
            metrics.cluster_members.of(label).set(count(members.filter(|member| member.state == state).count()));
        }
    }
}
