//! The event loop of the mesh thread: it turns timers and inputs into packets, links and handler events.
//!
//! Invariants:
//! - The loop owns the membership, the links and the dial policy, so none of them needs a lock.
//! - Tasks report to the loop through a bounded queue of [`Input`]s. When it is full, gossip is dropped and other
//!   senders wait. The loop never waits for a task.
//! - Stopping ends every task before `run` returns.

mod acceptor;
mod context;
mod delivery;
mod dialler;
mod failure_log;
mod link_tasks;
mod links;
mod state;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{context::Context, delivery::Delivery, state::State};
use crate::{
    BindError, Config, Handler, Mesh, RunError, clock,
    endpoint::{self, Bound},
    identity::Identity,
    input::Input,
    membership::Membership,
    rng::{SplitMix, random_seed},
    service::Service,
    shared::Shared,
    timers::{Timers, sleep_until},
};

/// The capacity of the input queue. When it is full, tasks wait and gossip is dropped.
const INPUTS: usize = 4096;
/// How long shutdown waits for tasks to end and for the last packets to be sent.
const STOP_LIMIT: Duration = Duration::from_millis(500);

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
    let membership = Membership::new(me.clone(), &config.zone, &config.timings, rng.next(), clock::now());
    let service = if config.refuses_other_services { Service::new(&config.seeds) } else { None };
    let shared = Shared {
        me: ArcSwap::from_pointee(me),
        links: ArcSwap::from_pointee(BTreeMap::new()),
        view: ArcSwap::new(membership.view()),
        keys: ArcSwap::from_pointee(config.keys.clone()),
        address: bound.address,
        receive_buffer: bound.receive_buffer,
        seeds: None.into(),
        seeking: false.into(),
        forgets: config.forgets_unlisted,
        service: service.map(Arc::new).into(),
        counters: Arc::default(),
        reception: bound.reception.clone(),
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
    // `[::]` also accepts IPv4, and a host may have no IPv6 loopback address.
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

impl Driver {
    /// A handle for other threads.
    pub fn handle(&self) -> Mesh {
        self.mesh.clone()
    }

    /// Runs the mesh until `stop` is cancelled. Its runtime must be single-threaded, to preserve the order of events.
    pub async fn run(self, handler: impl Handler, stop: CancellationToken) -> Result<(), RunError> {
        let Driver { config, bound, membership, mesh, mut inputs, rng } = self;
        let tracker = TaskTracker::new();
        let (inputs_of_tasks, shared) = (mesh.inputs.clone(), mesh.shared.clone());
        let handler = Arc::new(Delivery::new(handler));
        let flushing = handler.clone().flush_batches(&tracker);
        let context = Context { handler: handler.clone(), inputs: inputs_of_tasks, tracker: tracker.clone(), shared };
        let endpoint = bound.transport.endpoint().clone();
        tracker.spawn(acceptor::run(context.clone(), endpoint.clone(), config.timings.dial_timeout));
        let mut state = State::new(config, bound.transport, context, membership, rng);
        let result = event_loop(&mut state, &mut inputs, &*bound.timers, &stop).await;
        state.stop("stopping");
        handler.flush();
        drop((inputs, flushing));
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
    timers: &dyn Timers,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let mut timer = timers.new_timer(clock::now());
    loop {
        let due = state.perform(clock::now())?;
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            input = inputs.recv() => match input {
                Some(input) => state.handle_input(input, clock::now())?,
                None => return Ok(()),
            },
            () = sleep_until(&mut timer, due) => state.handle_timeout(clock::now()),
        }
    }
}
