//! Real meshes for integration tests. Each runs on its own thread and runtime, as in production, and records its
//! events.
//!
//! Every wait has a deadline and reports what it waited for. Dropping a node stops it and joins its thread.

pub(crate) mod proxy;
pub(crate) mod raw_peer;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{
    ClusterKey, Config, Event, Handler, Mesh, NodeId, Pipe, RefusalReason, RequestError, Responder, RunError, Stream,
    bind,
};
use proxy::Proxy;
use tokio_util::sync::CancellationToken;

/// The size of the reply to the request `large`.
pub(crate) const LARGE_REPLY_BYTES: usize = 8 << 20;

/// The events that a node's handler received.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// Members of each view.
    pub(crate) views: Vec<Vec<u16>>,
    /// The link events in order, as `(node, generation, up)`.
    pub(crate) links: Vec<(u16, u64, bool)>,
    /// Frames per sender and lane, in order.
    pub(crate) frames: BTreeMap<(u16, u8), Vec<Bytes>>,
    /// Frames that came while no link to their sender was up.
    pub(crate) stray: usize,
    /// Frames that came on a thread named `receiver`.
    pub(crate) on_receivers: usize,
    /// Requests that are never answered.
    pub(crate) kept: Vec<Responder>,
    /// Pipes that peers opened, with their heads.
    pub(crate) pipes: Vec<(Bytes, Pipe)>,
    /// Streams that peers opened, with their heads.
    pub(crate) streams: Vec<(Bytes, Stream)>,
}

/// A handler that records events. It replies to `echo…`, `large…` and `huge…` requests, retains `keep…` requests and
/// drops the others. A lane is ready unless it is held.
#[derive(Clone, Default)]
pub(crate) struct Recorder {
    pub(crate) seen: Arc<Mutex<Seen>>,
    /// One bit per lane that is not ready for frames.
    pub(crate) held: Arc<AtomicU8>,
    /// Blocks the whole mesh thread in its next call of `ready`, like a paused process.
    pub(crate) frozen: Arc<AtomicBool>,
}

impl Handler for Recorder {
    fn handle(&self, event: Event) {
        let mut seen = self.seen.lock().unwrap();
        match event {
            Event::View(view) => seen.views.push(view.members.iter().map(|member| member.node.0).collect()),
            Event::LinkUp { node, generation } => seen.links.push((node.0, generation, true)),
            Event::LinkDown { node, generation, .. } => seen.links.push((node.0, generation, false)),
            Event::Frame { from, lane, frame } => {
                let up = seen.links.iter().rev().find(|(node, ..)| *node == from.0).is_some_and(|(_, _, up)| *up);
                seen.stray += usize::from(!up);
                seen.on_receivers += usize::from(std::thread::current().name() == Some("receiver"));
                seen.frames.entry((from.0, lane)).or_default().push(frame);
            }
            Event::Request { body, responder, .. } => {
                if body.starts_with(b"echo") {
                    responder.answer(body);
                } else if body.starts_with(b"large") {
                    responder.answer(Bytes::from(vec![7; LARGE_REPLY_BYTES]));
                } else if body.starts_with(b"huge") {
                    responder.answer(Bytes::from(vec![7; 3 * LARGE_REPLY_BYTES]));
                } else if body.starts_with(b"keep") {
                    seen.kept.push(responder);
                }
            }
            Event::Pipe { head, pipe, .. } => seen.pipes.push((head, *pipe)),
        }
    }

    fn stream(&self, _: NodeId, head: Bytes, stream: Stream) {
        self.seen.lock().unwrap().streams.push((head, stream));
    }

    fn ready(&self, lane: u8) -> impl Future<Output = ()> + Send {
        let (held, frozen) = (self.held.clone(), self.frozen.clone());
        async move {
            while frozen.load(SeqCst) {
                std::thread::sleep(Duration::from_millis(5));
            }
            while held.load(SeqCst) & (1 << lane) != 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }
}

/// One running mesh.
pub(crate) struct Node {
    pub(crate) mesh: Mesh,
    pub(crate) recorder: Recorder,
    pub(crate) addr: SocketAddr,
    /// The `/proc` directory of the mesh thread.
    task: PathBuf,
    stop: CancellationToken,
    thread: Option<JoinHandle<Result<(), RunError>>>,
}

/// Sets a flag when dropped, so that background threads stop even if the test panics.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// A single-threaded runtime with timers and sockets.
pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Runs a future on this thread, and fails if it hangs.
pub(crate) fn block<T>(work: impl Future<Output = T>) -> T {
    runtime().block_on(async { tokio::time::timeout(Duration::from_secs(20), work).await.unwrap() })
}

/// The key of the tests' clusters.
pub(crate) fn key() -> ClusterKey {
    ClusterKey::from_bytes(b"a cluster key for tests, 32 bytes or more").unwrap()
}

/// A configuration on a free port of loopback.
pub(crate) fn config(node: u16, generation: u64, seeds: &[SocketAddr]) -> Config {
    let listen = "127.0.0.1:0".parse().unwrap();
    let seeds = seeds.iter().map(ToString::to_string).collect();
    Config { seeds, ..Config::new(NodeId(node), format!("gw-{node}"), generation, key(), listen) }
}

impl Node {
    /// Starts a mesh in a thread of its own.
    pub(crate) fn start(config: Config) -> Node {
        let (stop, recorder) = (CancellationToken::new(), Recorder::default());
        let (sender, receiver) = mpsc::channel();
        let (stopping, handler) = (stop.clone(), recorder.clone());
        let thread = std::thread::spawn(move || {
            runtime().block_on(async move {
                let driver = bind(config).unwrap();
                sender.send((driver.handle(), std::fs::read_link("/proc/thread-self").unwrap())).unwrap();
                driver.run(handler, stopping).await
            })
        });
        let (mesh, task) = receiver.recv().unwrap();
        Node { addr: mesh.address(), mesh, recorder, task: Path::new("/proc").join(task), stop, thread: Some(thread) }
    }

    /// Starts a node that joins the cluster through `seeds`.
    pub(crate) fn join(node: u16, generation: u64, seeds: &[SocketAddr]) -> Node {
        Node::start(config(node, generation, seeds))
    }

    /// A node whose peers reach it only through a proxy.
    pub(crate) fn behind(proxy: &Proxy, config: Config) -> Node {
        let node = Node::start(Config { advertise: Some(proxy.addr), ..config });
        proxy.forward_to(node.addr);
        node
    }

    /// Sends a request to a node and waits for the reply.
    pub(crate) fn request(&self, to: u16, body: impl Into<Bytes>, within: Duration) -> Result<Bytes, RequestError> {
        runtime().block_on(self.mesh.request(NodeId(to), body.into(), within))
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.recorder.seen.lock().unwrap()
    }

    pub(crate) fn refused(&self, reason: RefusalReason) -> u64 {
        self.mesh.stats().refused[reason as usize]
    }

    /// Sends the frame until the lane stays full, and returns how often it was accepted.
    pub(crate) fn fill(&self, to: u16, lane: u8, frame: &Bytes, within: Duration) -> usize {
        let (mut taken, mut since) = (0, Instant::now());
        wait("a lane that stays full", within, || {
            while self.mesh.send(NodeId(to), lane, frame.clone()).is_ok() {
                (taken, since) = (taken + 1, Instant::now());
            }
            since.elapsed() > Duration::from_millis(300)
        });
        taken
    }

    /// The CPU time that the mesh thread has used.
    pub(crate) fn cpu(&self) -> Duration {
        let text = std::fs::read_to_string(self.task.join("schedstat")).unwrap();
        Duration::from_nanos(text.split_whitespace().next().unwrap().parse().unwrap())
    }

    /// The members of the node's current view.
    pub(crate) fn members(&self) -> Vec<u16> {
        self.mesh.view().members.iter().map(|member| member.node.0).collect()
    }

    /// Links that came up and went down so far.
    pub(crate) fn links(&self) -> Vec<(u16, u64, bool)> {
        self.seen().links.clone()
    }

    /// Whether the last link event for `node` was `LinkUp` with this generation.
    pub(crate) fn linked(&self, node: u16, generation: u64) -> bool {
        self.links().iter().rev().find(|(peer, ..)| *peer == node) == Some(&(node, generation, true))
    }

    /// How many frames came from that node in that lane.
    pub(crate) fn received(&self, from: u16, lane: u8) -> usize {
        self.seen().frames.get(&(from, lane)).map_or(0, Vec::len)
    }

    /// Waits for the driver to end by itself.
    pub(crate) fn ended(&mut self, within: Duration) -> Result<(), RunError> {
        let thread = self.thread.take().unwrap();
        wait("the driver to end", within, || thread.is_finished());
        thread.join().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Waits until `done`, and returns how long it took.
pub(crate) fn wait(what: &str, within: Duration, mut done: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    // The time is read before each check, so that a pause of this thread after a check cannot fail the wait.
    let mut waited = Duration::ZERO;
    while !done() {
        assert!(waited < within, "waited {within:?} for {what}");
        std::thread::sleep(Duration::from_millis(2));
        waited = start.elapsed();
    }
    start.elapsed()
}

/// Waits up to ten seconds until `done`.
pub(crate) fn eventually(what: &str, done: impl FnMut() -> bool) {
    wait(what, Duration::from_secs(10), done);
}

/// Two nodes that see each other and are linked.
pub(crate) fn two() -> [Node; 2] {
    let first = Node::join(0, 1, &[]);
    let second = Node::join(1, 1, &[first.addr]);
    let nodes = [first, second];
    eventually("two nodes to form a cluster", || formed(&nodes));
    nodes
}

/// Whether these nodes, with the ordinals 0 and up, are one cluster with all its links.
pub(crate) fn formed(nodes: &[Node]) -> bool {
    let all: Vec<u16> = (0..).take(nodes.len()).collect();
    let is_up = |link: &mesh::LinkInfo| link.state == mesh::LinkState::Up;
    nodes.iter().all(|node| node.members() == all && node.mesh.links().iter().all(is_up))
}

/// Starts three nodes and waits until they are linked. Also returns the time that this took.
pub(crate) fn three() -> ([Node; 3], Duration) {
    let start = Instant::now();
    let first = Node::join(0, 1, &[]);
    let seeds = [first.addr];
    let nodes = [first, Node::join(1, 1, &seeds), Node::join(2, 1, &seeds)];
    eventually("three nodes to form a cluster", || formed(&nodes));
    (nodes, start.elapsed())
}

/// Each direction between three nodes, as `(from, to)`.
pub(crate) fn pairs() -> impl Iterator<Item = (u16, u16)> {
    (0..3).flat_map(|from| (0..3).filter(move |to| *to != from).map(move |to| (from, to)))
}
