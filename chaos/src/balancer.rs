//! A TCP load balancer in front of the nodes. It probes readiness every half second and routes each new connection to
//! the preferred node, or else to the ready nodes in turn.
//!
//! Invariants: bytes are forwarded unchanged; a connection stays on its node until either side closes it; a node's
//! refusal reaches the client. A node that does not accept the TCP connection is excluded until its next probe, and the
//! next node is tried.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, timeout};
use tokio_util::task::TaskTracker;

use crate::clock::wait_until;
use crate::http;
use crate::round_state::Endpoint;

/// The interval and the timeout of readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the nodes may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// A node behind the balancer.
pub(crate) struct Backend {
    client: SocketAddr,
    admin: SocketAddr,
    ready: Cell<bool>,
}

impl Backend {
    /// Creates a backend that counts as not ready until a probe succeeds.
    pub(crate) fn new(client: SocketAddr, admin: SocketAddr) -> Backend {
        Backend { client, admin, ready: Cell::new(false) }
    }
}

/// A running load balancer. Its tasks end with the `LocalSet`.
#[derive(Clone)]
pub(crate) struct Balancer {
    address: SocketAddr,
    backends: Rc<Vec<Backend>>,
    /// The backend that receives every new connection while it is ready.
    preferred: Rc<Cell<Option<usize>>>,
    /// The round-robin counter, from which the next backend is chosen.
    turn: Rc<Cell<usize>>,
    /// The number of connections dropped because no node was ready.
    rejected: Rc<Cell<u64>>,
}

impl Balancer {
    /// Starts listening on a free loopback port and probing the backends.
    pub(crate) async fn start(backends: Vec<Backend>) -> Result<Balancer> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let balancer = Balancer {
            address,
            backends: Rc::new(backends),
            preferred: Rc::default(),
            turn: Rc::default(),
            rejected: Rc::default(),
        };
        let tasks = TaskTracker::new();
        for index in 0..balancer.backends.len() {
            tasks.spawn_local(probe(balancer.backends.clone(), index));
        }
        let (passing, own) = (tasks.clone(), balancer.clone());
        tasks.spawn_local(async move {
            while let Ok((client, _)) = listener.accept().await {
                passing.spawn_local(own.clone().forward(client));
            }
        });
        Ok(balancer)
    }

    /// Routes new connections to this backend while it is ready. `None` restores round robin.
    pub(crate) fn prefer(&self, index: Option<usize>) {
        self.preferred.set(index);
    }

    /// The endpoint to which clients connect.
    pub(crate) fn endpoint(&self) -> Endpoint {
        Endpoint { name: "balancer".to_owned(), address: self.address, trust: None }
    }

    /// Waits until every backend has passed a readiness probe.
    pub(crate) async fn all_ready(&self) -> Result<()> {
        let ready = || self.backends.iter().all(|backend| backend.ready.get());
        wait_until(READY_TIMEOUT, PROBE_INTERVAL / 10, ready)
            .await
            .context("not all nodes behind the balancer became ready")
    }

    /// The number of connections dropped because no node was ready.
    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.get()
    }

    async fn forward(self, mut client: TcpStream) {
        while let Some(backend) = self.choose() {
            let Ok(mut node) = TcpStream::connect(backend.client).await else {
                backend.ready.set(false);
                continue;
            };
            // Nagle's algorithm would distort the measured latency. Errors are ignored: both peers see a broken
            // connection.
            let _ = (client.set_nodelay(true), node.set_nodelay(true));
            let _ = copy_bidirectional(&mut client, &mut node).await;
            return;
        }
        self.rejected.set(self.rejected.get() + 1);
    }

    fn choose(&self) -> Option<&Backend> {
        let preferred = self.preferred.get().and_then(|index| self.backends.get(index));
        let next = |_| &self.backends[self.turn.replace(self.turn.get() + 1) % self.backends.len()];
        preferred.into_iter().chain((0..self.backends.len()).map(next)).find(|backend| backend.ready.get())
    }
}

async fn probe(backends: Rc<Vec<Backend>>, index: usize) {
    let backend = &backends[index];
    let mut turn = interval(PROBE_INTERVAL);
    loop {
        turn.tick().await;
        let probe = timeout(PROBE_INTERVAL, http::get(backend.admin, "/readyz")).await;
        backend.ready.set(matches!(probe, Ok(Ok(_))));
    }
}
