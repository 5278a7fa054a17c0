//! One node on a runtime of its own. Its tasks run only inside [`Node::run`], and end when it is dropped.

use std::{
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{self, Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use mesh::{ClusterKey, ClusterKeys, Event, Handler as _, NodeId, View};
use protocol::engine::session::CloseReason;
use serde_json::json;
use tokio::{
    io::DuplexStream,
    runtime::{Builder, Runtime},
    sync::oneshot,
    task::{JoinHandle, LocalSet, yield_now},
};
use tokio_util::sync::CancellationToken;

use crate::{
    app::{handover, mesh_events::Peers, shard_thread, start, worker_tasks},
    config::NodeConfig,
    links::{session, simulated},
    runtime::{
        clock, mailbox,
        time::{sleep, timeout},
    },
    shard::{
        Shard,
        context::Context,
        gateway::Task,
        key_task,
        message::{AdminMessage, Message},
        recovery_task,
        transport::poll_reply::PollReply,
        workers::clients::handshakes::Wanted,
        workers::host::Host as _,
    },
    state::{Mesh, admission, health::Condition, simulated_stream::Transit},
    worker::{route::RouteKey, verdict::Verdict},
};

/// The address of a machine. Nothing is ever sent to it.
pub(super) fn address(machine: usize) -> SocketAddr {
    ([192, 0, 2, 1 + u8::try_from(machine).unwrap()], 0).into()
}

/// Records that a local task of a node is ready.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

pub(super) struct Node {
    pub(super) context: Arc<Context>,
    pub(super) mesh: Mesh,
    peers: Peers,
    shards: Vec<Rc<Shard>>,
    tasks: LocalSet,
    runtime: Runtime,
    woken: Arc<Woken>,
    mesh_events: Vec<Event>,
}

impl Node {
    pub(super) fn start(config: NodeConfig, generation: u64, view: Arc<View>) -> Node {
        // It has no timers, so a task that uses Tokio's instead of those of `runtime::time` panics.
        let runtime = Builder::new_current_thread().event_interval(u32::MAX).build().unwrap();
        let (entered, tasks, mesh) = (runtime.enter(), LocalSet::new(), Mesh::new(view));
        let keys = ClusterKeys { current: ClusterKey::from_bytes(&Vec::from_iter(64..128)).unwrap(), previous: None };
        let (context, peers, parts) = start::parts_in_cluster(config, generation, mesh.clone(), &keys).unwrap();
        let mut shards = Vec::new();
        for (number, (slots, inbox)) in (0..).zip(parts) {
            let shard = Shard::new(number, context.clone(), slots, CancellationToken::new());
            tasks.spawn_local(turns(shard.clone(), inbox));
            shards.push(shard);
        }
        context.health.set(Condition::Listening, true);
        let own = context.clone();
        tasks.spawn_local(async move { worker_tasks::run(&own).await });
        drop(entered);
        Node { context, mesh, peers, shards, tasks, runtime, woken: Arc::default(), mesh_events: Vec::new() }
    }

    /// Runs the node's tasks until none is ready.
    pub(super) fn run(&mut self) {
        let waker = Waker::from(self.woken.clone());
        self.runtime.block_on(async {
            self.mesh_events.drain(..).for_each(|event| self.peers.handle(event));
            self.peers.flush();
            loop {
                assert!(Pin::new(&mut self.tasks).poll(&mut task::Context::from_waker(&waker)).is_pending());
                yield_now().await;
                if !self.woken.0.swap(false, Relaxed) {
                    break;
                }
            }
        });
    }

    pub(super) fn receive(&mut self, event: Event) {
        self.mesh_events.push(event);
    }

    pub(super) fn accept_stream(&self, from: NodeId, head: Bytes, transit: &Transit) {
        let _entered = self.runtime.enter();
        session::accept_carried(&self.context, from, head, transit.accepting_end(address(from.0.into())));
    }

    /// Starts a task that ends when the node has no connections, slots or links left.
    pub(super) fn drain(&self) -> JoinHandle<()> {
        let context = self.context.clone();
        self.tasks.spawn_local(async move {
            context.health.set(Condition::Draining, true);
            while context.open_connections() > 0 || handover::state(&context).await.held > 0 {
                for shard in &context.shards {
                    let (reason, reply) = (CloseReason::Draining, oneshot::channel().0);
                    shard.send(Message::Admin(AdminMessage::Shed { count: 1, reason, motive: None, reply }));
                }
                sleep(Duration::from_millis(100)).await;
            }
            // As in a real drain, the new owners of the slots first query the presence lists.
            sleep(Duration::from_millis(1_500)).await;
            context.workers.close().await;
        })
    }

    /// Starts the last step of a shutdown, which ends the links.
    pub(super) fn close_links(&self) -> JoinHandle<()> {
        let context = self.context.clone();
        self.tasks.spawn_local(async move { context.workers.close().await })
    }

    /// Registers `worker` as running in one of this node's own processes, as the real supervisor would.
    pub(super) fn supervise(&self, worker: &str) {
        self.context.application.add_worker(worker);
    }

    /// Returns the worker's end of a new link from a machine.
    pub(super) fn accept_link(&self, machine: usize) -> DuplexStream {
        let (near, far) = tokio::io::duplex(usize::MAX);
        let (local, remote) = (address(self.context.node.0.into()), address(machine));
        self.tasks.spawn_local(simulated::serve(self.context.clone(), near, local, remote));
        far
    }

    /// Returns the receiver of the response to a polling handshake.
    pub(super) fn accept_client(&self, client: usize, route: Option<RouteKey>) -> oneshot::Receiver<PollReply> {
        let (to, response) = oneshot::channel();
        self.tasks.spawn_local(handshake(self.shards[client % self.shards.len()].clone(), route, to));
        response
    }
}

/// The event loop of a shard without sockets.
async fn turns(shard: Rc<Shard>, mut inbox: mailbox::Receiver<Message>) {
    loop {
        let now = clock::now();
        shard.with(|gateway| inbox.take().into_iter().for_each(|message| gateway.handle(message, now)));
        for task in shard.turn(now) {
            if let Task::Recover(claimant) = task {
                shard.spawn(recovery_task::run(shard.clone(), claimant));
            } else if let Task::Keys(job) = task {
                shard.spawn(key_task::run(shard.clone(), job));
            } else if let Task::Fetch { read, from, request } = task {
                shard.spawn(shard_thread::fetch(shard.clone(), read, from, request));
            } else {
                panic!("{task:?} is not simulated");
            }
        }
        if !shard.has_more() {
            let due = shard.poll_timeout().into_iter().fold(now + Duration::from_secs(1), Ord::min);
            let due = due.max(now + Duration::from_millis(1));
            shard.wait_for_input(async { _ = timeout(due - now, inbox.filled()).await }).await;
        }
    }
}

/// Offers a handshake to the workers until one accepts it, or the client gives up.
async fn handshake(shard: Rc<Shard>, route: Option<RouteKey>, mut to: oneshot::Sender<PollReply>) {
    shard.context().workers.completed().await;
    let wanted = route.map_or(Wanted::Any, |route| Wanted::Key(route, 0));
    while !to.is_closed() {
        let offer = shard.with(|it| it.handshakes().begin(|| json!({}), &wanted, false, clock::now()));
        let Some((conn, verdict)) = offer else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let is_accepted = tokio::select! {
            biased;
            () = to.closed() => false,
            verdict = verdict => matches!(verdict, Ok(Verdict::Accept(_))),
        };
        if is_accepted {
            let admitted = shard.context().admit([127, 0, 0, 1].into(), &admission::handshake(), clock::now());
            let mut session = admitted.ok().unwrap();
            session.worker = Some(conn);
            return shard.with(|gateway| _ = gateway.open_polling(session, to, clock::now()));
        }
        shard.with(|gateway| gateway.handshakes().withdraw(conn));
    }
}
