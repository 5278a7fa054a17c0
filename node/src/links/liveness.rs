//! Pings a worker, and records whether it is silent.
//!
//! An idle carried link has no pings, so that the packets of a cluster do not grow with its processes. Any packet of the
//! mesh shows that the carrier runs, and the carrier reports when its worker stalls.

use std::time::Duration;

use mesh::NodeId;

use crate::{
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick, sleep, until_tick},
    },
    state::NodeState,
    trace::{Kind, Note},
    worker::{command::Hello, event::Event, link::Link},
};

/// How often the node pings a worker. A worker avoids a node from which a few pings in a row are missing.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// The interval for a worker that only broadcasts to this node. The number of such links grows with the cluster.
const FOREIGN_PING_INTERVAL: Duration = Duration::from_millis(500);
/// If the ping timer fires this late, this node counts as having stalled.
const STALL_MIN: Duration = Duration::from_millis(40);
/// A worker that has been silent for this long has missed a `PING`, because it sends one every 2 s.
pub(super) const PING_MISSED_AFTER: Duration = Duration::from_secs(3);
/// A worker that has been silent for this long gets new connections only if no other is responsive.
pub(super) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(5);

/// Measures for how long the mesh has received nothing from a peer. It counts ticks, so that a pause of this node does
/// not look like the peer's silence.
pub(super) struct PeerSilence {
    peer: NodeId,
    packets: Option<u64>,
    duration: Duration,
}

impl PeerSilence {
    pub(super) fn new(peer: NodeId) -> PeerSilence {
        PeerSilence { peer, packets: None, duration: Duration::ZERO }
    }

    /// Waits for the next tick, and returns the silence up to then.
    pub(super) async fn after_tick(&mut self, node: &NodeState, tick: Duration) -> Duration {
        next_tick(tick).await;
        let packets = node.mesh.as_ref().and_then(|mesh| mesh.received_packets(self.peer));
        let is_same = std::mem::replace(&mut self.packets, packets) == packets;
        self.duration = if is_same { self.duration + tick } else { Duration::ZERO };
        self.duration
    }
}

/// How often a worker that serves this node's clients gets `PING`.
pub(super) fn ping_interval(node: &NodeState, worker: &Hello) -> Duration {
    if node.is_only_node_of(worker) { IDLE_TICK } else { PING_INTERVAL }
}

/// Sends periodic `PING` frames, and `PROBE` frames that measure the worker's queueing delay. On a direct link, the
/// link's reader detects a silent worker. On a link that another node forwards, this function detects it, and sends no
/// `PROBE`.
pub(super) async fn watch(node: &NodeState, link: &Link) -> ! {
    if let Some(carrier) = link.hello().carrier {
        watch_carried(node, link, PeerSilence::new(carrier)).await;
    }
    loop {
        let interval = ping_interval(node, link.hello());
        let wait = until_tick(if link.only_broadcasts() { interval.max(FOREIGN_PING_INTERVAL) } else { interval });
        let due = clock::now() + wait;
        sleep(wait).await;
        // A late timer means that this node has stalled. This is recorded before the worker's next frames are read,
        // because the link's reader runs later in the same task.
        if clock::now() >= due + STALL_MIN && node.carries_links_of(link.hello()) {
            node.workers.causes().note_stall();
        }
        if link.wait().begin_probe(clock::now()) {
            link.queue(Event::Probe);
        }
        link.send(Event::Ping);
    }
}

async fn watch_carried(node: &NodeState, link: &Link, mut carrier: PeerSilence) -> ! {
    let mut worker_silence = Duration::ZERO;
    loop {
        let carrier_silence = carrier.after_tick(node, FOREIGN_PING_INTERVAL).await;
        worker_silence = if link.silence().is_stalled() {
            PING_MISSED_AFTER.max(worker_silence + FOREIGN_PING_INTERVAL)
        } else {
            Duration::ZERO
        };
        let silence = carrier_silence.max(worker_silence);
        if silence >= PING_MISSED_AFTER {
            link.silence().note_missed_ping();
        } else if link.silence().has_missed_ping() {
            note_silence(node, link, false);
        }
        if silence >= UNRESPONSIVE_AFTER {
            note_silence(node, link, true);
        }
        // The carrier takes a link as stalled if nothing follows the bytes that it has sent.
        if link.silence().take_activity() {
            link.send(Event::Ping);
        }
    }
}

pub(super) fn note_silence(node: &NodeState, link: &Link, silent: bool) {
    if silent != link.is_silent() {
        let what = if silent {
            "has stopped replying: its event loop is blocked, or it is unreachable"
        } else {
            "replies again"
        };
        node.trace.add(Note::general(Kind::Stall, &format!("the worker {} {what}", link.hello().name)));
    }
    link.silence().set_silent(silent);
}
