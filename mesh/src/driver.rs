//! The event loop of the mesh thread: it turns timers and inputs into packets, links and handler events.
//!
//! Invariants:
//! - The loop owns the membership, the links and the dial policy, so none of them needs a lock.
//! - Tasks report to the loop through a bounded queue of [`Input`]s. When it is full, gossip is dropped and other
//!   senders wait. The loop never waits for a task.
//! - Stopping ends every task before `run` returns.

mod dialler;
mod state;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use quinn::{ConnectionError, Endpoint, Incoming};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::state::State;
use crate::{
    BindError, ClusterKeys, Config, Handler, Mesh, RefusalReason, RotateError, RunError, clock,
    close::Failure,
    endpoint::{self, Bound},
    handle::{Counters, Shared, count},
    handshake::{self, Authenticated, Direction, LocalNode, Target},
    link::{Context, Link},
    membership::{Identity, Membership},
    refusals::Refusals,
    rng::{SplitMix, random_seed},
};

/// The capacity of the input queue. When it is full, tasks wait and gossip is dropped.
const INPUTS: usize = 4096;
/// How long shutdown waits for tasks to end and for the last packets to be sent.
const STOP_LIMIT: Duration = Duration::from_millis(500);

/// A message from a task or a handle to the driver's event loop.
#[derive(Debug)]
pub(crate) enum Input {
    /// A connection completed its handshake.
    Authenticated { peer: Box<Authenticated>, direction: Direction },
    /// A later incarnation of a linked node has connected, and the `earlier` one was probed to see if it is alive.
    TwinProbed { peer: Box<Authenticated>, direction: Direction, earlier: Arc<Link>, alive: bool },
    /// A connection attempt failed.
    Failed { failure: Failure, direction: Direction },
    /// The connection of a link ended.
    Closed { link: Arc<Link>, error: ConnectionError },
    /// A gossip packet.
    Packet(Bytes),
    /// A peer's roster. If the peer started the exchange, the local roster is sent as the reply.
    Roster { body: Bytes, reply: Option<oneshot::Sender<Bytes>> },
    /// The resolved addresses of the seeds.
    Seeds(Vec<SocketAddr>),
    /// Announce that this node is draining.
    Drain,
    /// Leave the cluster, then notify the sender.
    Leave(oneshot::Sender<()>),
    /// Use these keys from now on.
    Rotate { keys: Box<ClusterKeys>, done: oneshot::Sender<Result<(), RotateError>> },
}

/// A mesh whose socket is bound but whose event loop is not running yet.
pub struct Driver {
    config: Config,
    bound: Bound,
    membership: Membership,
    mesh: Mesh,
    inputs: mpsc::Receiver<Input>,
    rng: SplitMix,
}

/// Binds the socket and prepares everything; must be called in the runtime that will run the driver.
pub fn bind(config: Config) -> Result<Driver, BindError> {
    let bound = endpoint::bind(&config)?;
    let mut rng = SplitMix::new(random_seed());
    let me = Identity {
        node: config.node,
        generation: config.generation,
        edition: 0,
        draining: false,
        addr: config.advertise.unwrap_or_else(|| reachable(bound.address)),
        name: config.name.as_str().into(),
    };
    let membership = Membership::new(me.clone(), &config.timings, rng.next(), clock::now());
    let shared = Shared {
        me: ArcSwap::from_pointee(me),
        links: ArcSwap::from_pointee(BTreeMap::new()),
        view: ArcSwap::new(membership.view()),
        address: bound.address,
        buffers: (bound.receive_buffer, bound.send_buffer),
        seeded: 0.into(),
        counters: Counters::default(),
        refusals: Refusals::default(),
    };
    let (sender, inputs) = mpsc::channel(INPUTS);
    let mesh = Mesh { shared: Arc::new(shared), inputs: sender };
    tracing::info!(
        node = %config.node,
        address = %bound.address,
        receive_buffer = bound.receive_buffer,
        send_buffer = bound.send_buffer,
        "mesh bound"
    );
    Ok(Driver { config, bound, membership, mesh, inputs, rng })
}

/// The address at which local peers reach a socket bound to `address`. It is advertised until a peer reports the
/// observed address.
fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
    };
    SocketAddr::new(ip, address.port())
}

impl Driver {
    /// A handle for other threads.
    pub fn handle(&self) -> Mesh {
        self.mesh.clone()
    }

    /// Runs the mesh until `stop` is cancelled. All handler calls come from this future and from tasks on its runtime,
    /// which must be single-threaded to preserve the order of events.
    pub async fn run(self, handler: impl Handler, stop: CancellationToken) -> Result<(), RunError> {
        let Driver { config, bound, membership, mesh, mut inputs, rng } = self;
        let tracker = TaskTracker::new();
        let (inputs_of_tasks, shared) = (mesh.inputs.clone(), mesh.shared.clone());
        let context = Context { handler: Arc::new(handler), inputs: inputs_of_tasks, tracker: tracker.clone(), shared };
        let acceptor = Acceptor {
            context: context.clone(),
            timeout: config.timings.dial_timeout,
            half_open: bound.half_open_limit,
        };
        let endpoint = bound.transport.endpoint().clone();
        tracker.spawn(acceptor.run(endpoint.clone()));
        let mut state = State::new(config, bound.transport, context, membership, rng);
        let result = event_loop(&mut state, &mut inputs, &stop).await;
        state.stop("stopping");
        drop(inputs);
        tracker.close();
        let stopped = async {
            endpoint.wait_idle().await;
            tracker.wait().await;
        };
        if tokio::time::timeout(STOP_LIMIT, stopped).await.is_err() {
            tracing::debug!("some mesh tasks were still running after shutdown");
        }
        result
    }
}

/// The event loop. Every `select!` arm is cancel safe.
async fn event_loop<H: Handler>(
    state: &mut State<H>,
    inputs: &mut mpsc::Receiver<Input>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    loop {
        let due = state.perform(clock::now())?;
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            input = inputs.recv() => match input {
                Some(input) => state.handle_input(input, clock::now())?,
                None => return Ok(()),
            },
            () = tokio::time::sleep_until(due.into()) => state.handle_timeout(clock::now()),
        }
    }
}

/// Accepts inbound connections and runs their handshakes.
struct Acceptor<H> {
    context: Context<H>,
    timeout: Duration,
    half_open: usize,
}

impl<H: Handler> Acceptor<H> {
    /// Accepts until the endpoint closes. Above `half_open` pending handshakes, clients must validate their address; at
    /// twice that number they are refused.
    async fn run(self, endpoint: Endpoint) {
        let permits = Arc::new(Semaphore::new(2 * self.half_open));
        while let Some(incoming) = endpoint.accept().await {
            let crowded = permits.available_permits() < self.half_open;
            let Ok(permit) = permits.clone().try_acquire_owned() else {
                count(&self.context.shared.counters.accepts_refused);
                self.context.shared.refusals.count(RefusalReason::Crowded);
                incoming.refuse();
                continue;
            };
            if crowded && incoming.may_retry() && !incoming.remote_address_validated() {
                // `retry` fails only for a validated address, which the condition above excludes.
                let _ = incoming.retry();
                continue;
            }
            let attempt = self.handshake(incoming);
            self.context.tracker.spawn(async move {
                attempt.await;
                drop(permit);
            });
        }
    }

    fn handshake(&self, incoming: Incoming) -> impl Future<Output = ()> + Send + use<H> {
        let (inputs, shared, limit) = (self.context.inputs.clone(), self.context.shared.clone(), self.timeout);
        let direction = Direction::Accepted(incoming.remote_address());
        async move {
            let input = match handshake::accept(incoming, shared.local_node(), limit).await {
                Ok(peer) => Input::Authenticated { peer: Box::new(peer), direction },
                Err(failure) => Input::Failed { failure, direction },
            };
            // The event loop may already have ended.
            let _ = inputs.send(input).await;
        }
    }
}

/// Dials `target`, runs the handshake and reports the result to the event loop.
pub(crate) async fn dial(
    endpoint: Endpoint,
    target: Target,
    local: LocalNode,
    limit: Duration,
    inputs: mpsc::Sender<Input>,
) {
    let direction = Direction::Dialled(target);
    let input = match handshake::dial(endpoint, target.addr, target.node, local, limit).await {
        Ok(peer) => Input::Authenticated { peer: Box::new(peer), direction },
        Err(failure) => Input::Failed { failure, direction },
    };
    // The event loop may already have ended.
    let _ = inputs.send(input).await;
}
