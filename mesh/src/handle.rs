//! The handle through which other threads send frames and requests and inspect the mesh.
//!
//! It is usable from any thread. Sending never blocks or waits. The state that it reports may be slightly stale.

use std::{
    collections::BTreeMap,
    future::Future,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::{
    BatchError, ClusterKeys, LANES, NodeId, Pipe, PipeError, PipeUse, Receiver, RequestError, RotateError, SeedStatus,
    SendError, Stream, View, inline, input::Input, lane::Lane, link::Link, pipe, shared::Shared, stats::Stats,
};

/// A cheaply cloneable handle for sending frames and requests from any thread.
#[derive(Clone, Debug)]
pub struct Mesh {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inputs: mpsc::Sender<Input>,
}

/// Whether frames can be sent to a member.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// The link is established.
    Up,
    /// The member is known and alive, but there is no link to it now.
    Missing,
}

/// The local counters of one lane of a link. They start at zero with every new link.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct LaneInfo {
    /// Queued bytes: at most [`crate::LANE_HARD_BYTES`], not counting frames larger than [`crate::MAX_FRAME`].
    pub queued_bytes: usize,
    /// Frames refused because the lane was full.
    pub refused: u64,
    /// Application frames handed to QUIC.
    pub sent_frames: u64,
    /// Bytes of the sent frames, without headers.
    pub sent_bytes: u64,
    /// Application frames received.
    pub received_frames: u64,
    /// Bytes of the received frames, without headers.
    pub received_bytes: u64,
}

impl LaneInfo {
    fn of(lane: &Lane) -> LaneInfo {
        let ((sent_frames, sent_bytes), (received_frames, received_bytes)) = (lane.sent.read(), lane.received.read());
        let (queued_bytes, refused) = (lane.queued_bytes(), lane.refused());
        LaneInfo { queued_bytes, refused, sent_frames, sent_bytes, received_frames, received_bytes }
    }
}

/// The link to one member. Counters start at zero with every new link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkInfo {
    /// The peer.
    pub node: NodeId,
    /// Whether the link is established. If it is not, all counters are zero.
    pub state: LinkState,
    /// The peer's address.
    pub addr: SocketAddr,
    /// The smoothed round-trip time.
    pub rtt: Duration,
    /// The counters of each lane, indexed by lane number.
    pub lanes: [LaneInfo; LANES as usize],
    /// UDP datagrams of all kinds sent for this link.
    pub sent_packets: u64,
    /// QUIC packets counted as lost.
    pub lost_packets: u64,
}

impl Mesh {
    /// Queues a frame for a lane of a node; on an error nothing was queued.
    pub fn send(&self, to: NodeId, lane: u8, frame: Bytes) -> Result<(), SendError> {
        self.shared.links.load().get(&to).ok_or(SendError::NoLink).and_then(|link| link.send(lane, frame))
    }

    /// Queues several frames in order, loading the table of links only once. Frames for the same lane are sent
    /// together.
    pub fn send_batch(&self, batch: Vec<(NodeId, u8, Bytes)>) -> Result<(), BatchError> {
        let links = self.shared.links.load();
        let mut failures = Vec::new();
        for (index, (to, lane, frame)) in batch.into_iter().enumerate() {
            if let Err(error) = links.get(&to).ok_or(SendError::NoLink).and_then(|link| link.send(lane, frame)) {
                failures.push((index, error));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(BatchError { failures }) }
    }

    /// Like `send_batch`, for frames that may be lost: a lane accepts them only below [`crate::LANE_SPARE_BYTES`].
    /// Returns the number of frames that were not queued.
    pub fn send_spare(&self, batch: Vec<(NodeId, u8, Bytes)>) -> usize {
        let links = self.shared.links.load();
        let lost = |(to, lane, frame): (NodeId, u8, Bytes)| {
            links.get(&to).ok_or(SendError::NoLink).and_then(|link| link.send_spare(lane, frame)).is_err()
        };
        batch.into_iter().map(lost).filter(|lost| *lost).count()
    }

    /// Calls `queue`, then transmits the frames that it queued on this thread, which saves waking the mesh thread. The
    /// work is bounded to about twenty packets for each of some dozen links; the mesh thread does the rest.
    pub fn transmit<T>(&self, queue: impl FnOnce(&Mesh) -> T) -> T {
        inline::run_woken(inline::SENDING, || queue(self))
    }

    /// A receiver for one thread, with which it can receive frames without waking the mesh thread.
    pub fn receiver(&self) -> Receiver {
        Receiver::new(self.shared.reception.clone())
    }

    /// The bytes queued in a lane to a node; 0 if there is no link.
    pub fn queued_bytes(&self, to: NodeId, lane: u8) -> usize {
        self.shared.links.load().get(&to).and_then(|link| link.lane(lane)).map_or(0, Lane::queued_bytes)
    }

    /// The number of addresses, other than this node's own, to which the seeds last resolved.
    pub fn seeded_peers(&self) -> usize {
        self.shared.seeds.load().as_ref().map_or(0, |seeds| seeds.listed - usize::from(seeds.lists_self))
    }

    /// The result of the last resolution of the seeds; `None` before the first.
    pub fn seeds(&self) -> Option<Arc<SeedStatus>> {
        self.shared.seeds.load_full()
    }

    /// Sets whether the application misses peers. The seeds are then retried as often as on a node without links.
    pub fn seek_peers(&self, seeking: bool) {
        self.shared.seeking.store(seeking, Relaxed);
    }

    /// When this node last received any bytes from node `from`; `None` without a link. Fragments of a large frame count
    /// too, so a peer counts as alive while its other frames queue behind the large one.
    pub fn last_received(&self, from: NodeId) -> Option<Instant> {
        self.shared.links.load().get(&from)?.lanes().iter().filter_map(|lane| *lane.received_at.lock()).max()
    }

    /// Sends a request to a node and waits for the reply. Dropping the future cancels the request, which the peer may
    /// already have received.
    pub fn request(
        &self,
        to: NodeId,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, RequestError>> + Send + use<> {
        let links = self.shared.links.load();
        let pending = links.get(&to).ok_or(RequestError::NoLink).and_then(|link| link.request(body, timeout));
        async move { pending?.await.unwrap_or(Err(RequestError::LinkLost)) }
    }

    /// The generation of a node, if there is a link to it.
    pub fn generation(&self, node: NodeId) -> Option<u64> {
        self.shared.links.load().get(&node).map(|link| link.peer.generation)
    }

    /// Opens a pipe to a node, whose handler receives `head`. Dropping the future cancels the pipe, which the peer may
    /// already have received.
    pub fn open_pipe(
        &self,
        to: NodeId,
        purpose: PipeUse,
        head: Bytes,
    ) -> impl Future<Output = Result<Pipe, PipeError>> + Send + use<> {
        let (link, counters) = (self.shared.links.load().get(&to).cloned(), self.shared.counters.clone());
        async move {
            let link = link.ok_or(PipeError::NoLink)?;
            link.windows.reserve_for_pipes(link.pipes.further());
            pipe::open(&link.connection, &link.pipes, counters, purpose, head).await
        }
    }

    /// Opens a byte stream to node `to`, whose stream handler receives `head`. The peer must write to the stream before
    /// this node does.
    pub fn open_stream(
        &self,
        to: NodeId,
        head: Bytes,
    ) -> impl Future<Output = Result<Stream, PipeError>> + Send + use<> {
        let link = self.shared.links.load().get(&to).cloned();
        async move {
            let link = link.ok_or(PipeError::NoLink)?;
            link.streams.open(&link.connection, &link.windows, &head).await
        }
    }

    /// The UDP datagrams received from a node since its link came up; `None` without a link. While the node runs and is
    /// reachable, the count rises at least every [`crate::Timings::keep_alive`].
    pub fn received_packets(&self, from: NodeId) -> Option<u64> {
        self.shared.links.load().get(&from).map(|link| link.connection.stats().udp_rx.datagrams)
    }

    /// The latest view of the cluster.
    pub fn view(&self) -> Arc<View> {
        self.shared.view.load_full()
    }

    /// The link to every other member, ascending by node.
    pub fn links(&self) -> Vec<LinkInfo> {
        let links = self.shared.links.load();
        let me = self.shared.me.load().node;
        let view = self.shared.view.load();
        let mut infos: BTreeMap<NodeId, LinkInfo> = view
            .members
            .iter()
            .filter(|member| member.node != me)
            .map(|member| (member.node, missing(member.node, member.addr)))
            .collect();
        infos.extend(links.values().map(|link| (link.node(), info(link))));
        infos.into_values().collect()
    }

    /// The address that the mesh is bound to, including the port that the kernel assigned.
    pub fn address(&self) -> SocketAddr {
        self.shared.address
    }

    /// Announces that this node is draining: it stays linked but owns no slots in any new view. Draining lasts until
    /// the process exits.
    pub async fn drain(&self) {
        // If the driver has ended, there is nothing to announce.
        let _ = self.inputs.send(Input::Drain).await;
    }

    /// Announces that this node leaves the cluster, and closes the links after `Timings::leave`. Returns immediately if
    /// the driver has ended, and never returns if the driver is never run.
    pub async fn leave(&self) {
        let (done, left) = oneshot::channel();
        if self.inputs.send(Input::Leave(done)).await.is_ok() {
            // An error means that the driver has ended, so the node has left.
            let _ = left.await;
        }
    }

    /// Rotates the cluster keys without a restart. Links authenticated with a key that is not in `keys` are closed and
    /// immediately re-established with a common key, unless [`Mesh::verify_key_proofs`] has succeeded for them. Other
    /// links stay open. On error nothing changes.
    ///
    /// To rotate the key of a cluster, first give every node, in any order, the new key with the old one as `previous`.
    /// When all nodes have both, give every node only the new key. A node started later needs only a key that the
    /// others accept.
    pub async fn rotate(&self, keys: ClusterKeys) -> Result<(), RotateError> {
        let (done, rotated) = oneshot::channel();
        self.inputs.send(Input::Rotate { keys: Box::new(keys), done }).await.map_err(|_| RotateError::Ended)?;
        rotated.await.unwrap_or(Err(RotateError::Ended))
    }

    /// Counters for metrics.
    pub fn stats(&self) -> Stats {
        Stats { receive_buffer: self.shared.receive_buffer as u64, ..self.shared.counters.read() }
    }
}

fn missing(node: NodeId, addr: SocketAddr) -> LinkInfo {
    LinkInfo {
        node,
        state: LinkState::Missing,
        addr,
        rtt: Duration::ZERO,
        lanes: Default::default(),
        sent_packets: 0,
        lost_packets: 0,
    }
}

fn info(link: &Link) -> LinkInfo {
    let stats = link.connection.stats();
    let mut info = LinkInfo {
        state: LinkState::Up,
        rtt: stats.path.rtt,
        sent_packets: stats.udp_tx.datagrams,
        lost_packets: stats.path.lost_packets,
        ..missing(link.node(), link.remote())
    };
    for (info, lane) in info.lanes.iter_mut().zip(link.lanes()) {
        *info = LaneInfo::of(lane);
    }
    info
}
