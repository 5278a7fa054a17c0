//! A UDP proxy that injects network faults: partitions, loss, duplication, delay, reordering and a bandwidth limit.
//!
//! Faults are seeded, so runs differ only by scheduling. The two directions are independent. With a bandwidth limit,
//! datagrams that overflow the queue are dropped, as in a router.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    thread::JoinHandle,
    time::Duration,
};

use tokio::{net::UdpSocket, time::Instant};
use tokio_util::sync::CancellationToken;

/// The queue size of the bandwidth limit, in bytes.
const BUFFER: f64 = 32_768.0;

/// The number of datagrams that the proxy records for a replay.
const RECORDED: usize = 200;

/// The faults that the proxy applies; the default is a perfect network.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Faults {
    /// Drop every datagram.
    pub(crate) partitioned: bool,
    /// The share of datagrams that are lost, per mille.
    pub(crate) lost: u64,
    /// The share of datagrams that are duplicated, per mille.
    pub(crate) duplicated: u64,
    /// The share of datagrams that are reordered by an extra delay, per mille.
    pub(crate) reordered: u64,
    /// The one-way delay.
    pub(crate) delay: Duration,
    /// The maximum additional random delay.
    pub(crate) jitter: Duration,
    /// The extra delay of a reordered datagram.
    pub(crate) reorder_delay: Duration,
    /// Bytes per second, 0 for no limit.
    pub(crate) rate: u64,
}

#[derive(Debug, Default)]
struct Shared {
    faults: Mutex<Faults>,
    target: Mutex<Option<SocketAddr>>,
    recorded: Mutex<Vec<Vec<u8>>>,
    passed: AtomicU64,
    impaired: AtomicU64,
}

/// The proxy, running until it is dropped.
pub(crate) struct Proxy {
    pub(crate) addr: SocketAddr,
    shared: Arc<Shared>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy without faults and without a target.
    pub(crate) fn new(seed: u64) -> Proxy {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let (addr, shared, stop) =
            (socket.local_addr().unwrap(), Arc::new(Shared::default()), CancellationToken::new());
        let (for_thread, stopping) = (shared.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            let runtime = super::runtime();
            runtime.block_on(async move {
                let front = Arc::new(UdpSocket::from_std(socket).unwrap());
                let run = run(front, for_thread, seed);
                stopping.run_until_cancelled(run).await;
            });
        });
        Proxy { addr, shared, stop, thread: Some(thread) }
    }

    /// Sets the address that datagrams are forwarded to.
    pub(crate) fn forward_to(&self, target: SocketAddr) {
        *self.shared.target.lock().unwrap() = Some(target);
    }

    /// Sets the faults for all following datagrams.
    pub(crate) fn set(&self, faults: Faults) {
        *self.shared.faults.lock().unwrap() = faults;
    }

    /// The first datagrams that passed, of both directions.
    pub(crate) fn recorded(&self) -> Vec<Vec<u8>> {
        self.shared.recorded.lock().unwrap().clone()
    }

    /// The number of forwarded datagrams, and the number that were lost, duplicated or reordered.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.shared.passed.load(SeqCst), self.shared.impaired.load(SeqCst))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Forwards datagrams from peers. Each peer gets its own socket towards the node, so that replies can be routed back.
async fn run(front: Arc<UdpSocket>, shared: Arc<Shared>, seed: u64) {
    let mut peers: HashMap<SocketAddr, (Arc<UdpSocket>, Direction)> = HashMap::new();
    let mut buffer = vec![0; 65_536];
    loop {
        let Ok((len, peer)) = front.recv_from(&mut buffer).await else { continue };
        let Some(target) = *shared.target.lock().unwrap() else { continue };
        if !peers.contains_key(&peer) {
            let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
            let seed = seed.wrapping_add(2 * u64::try_from(peers.len()).unwrap());
            tokio::spawn(forward_replies(back.clone(), front.clone(), peer, Direction::new(shared.clone(), seed)));
            peers.insert(peer, (back, Direction::new(shared.clone(), seed + 1)));
        }
        let (back, direction) = peers.get_mut(&peer).unwrap();
        direction.pass(&buffer[..len], back, target);
    }
}

async fn forward_replies(back: Arc<UdpSocket>, front: Arc<UdpSocket>, peer: SocketAddr, mut direction: Direction) {
    let mut buffer = vec![0; 65_536];
    loop {
        // An error only means that the port was briefly closed.
        if let Ok((len, _)) = back.recv_from(&mut buffer).await {
            direction.pass(&buffer[..len], &front, peer);
        }
    }
}

/// One direction of one peer's path through the proxy.
struct Direction {
    shared: Arc<Shared>,
    random: u64,
    /// The time at which the bandwidth limit's queue will be empty.
    free_at: Instant,
}

impl Direction {
    fn new(shared: Arc<Shared>, seed: u64) -> Direction {
        Direction { shared, random: seed, free_at: Instant::now() }
    }

    fn pass(&mut self, datagram: &[u8], by: &Arc<UdpSocket>, to: SocketAddr) {
        let shared = self.shared.clone();
        let faults = *shared.faults.lock().unwrap();
        let impair = |yes: bool| {
            shared.impaired.fetch_add(u64::from(yes), SeqCst);
            yes
        };
        let (lost, duplicated, reordered) = (
            happens(&mut self.random, faults.lost),
            happens(&mut self.random, faults.duplicated),
            happens(&mut self.random, faults.reordered),
        );
        if impair(faults.partitioned || lost) {
            return;
        }
        let Some(queued) = self.queue(datagram.len(), faults.rate) else {
            impair(true);
            return;
        };
        self.shared.passed.fetch_add(1, SeqCst);
        let mut recorded = self.shared.recorded.lock().unwrap();
        if recorded.len() < RECORDED {
            recorded.push(datagram.to_vec());
        }
        drop(recorded);
        let jitter = faults.jitter.mul_f64(f64::from(u32::try_from(next(&mut self.random) % 1_000).unwrap()) / 1_000.0);
        let late = if impair(reordered) { faults.reorder_delay } else { Duration::ZERO };
        let wait = queued + faults.delay + jitter + late;
        let times = 1 + usize::from(impair(duplicated));
        if wait.is_zero() {
            for _ in 0..times {
                let _ = by.try_send_to(datagram, to);
            }
            return;
        }
        let (datagram, by) = (datagram.to_vec(), by.clone());
        tokio::spawn(async move {
            tokio::time::sleep(wait).await;
            for _ in 0..times {
                let _ = by.send_to(&datagram, to).await;
            }
        });
    }

    /// A datagram's delay from the bandwidth limit; `None` if the queue is full.
    fn queue(&mut self, len: usize, rate: u64) -> Option<Duration> {
        if rate == 0 {
            return Some(Duration::ZERO);
        }
        let (now, rate) = (Instant::now(), f64::from(u32::try_from(rate).unwrap()));
        let queued = self.free_at.saturating_duration_since(now);
        if queued.as_secs_f64() * rate > BUFFER {
            return None;
        }
        let takes = Duration::from_secs_f64(f64::from(u32::try_from(len).unwrap()) / rate);
        self.free_at = now + queued + takes;
        Some(queued + takes)
    }
}

fn happens(random: &mut u64, per_mille: u64) -> bool {
    next(random) % 1_000 < per_mille
}

/// The next value of the `SplitMix64` random number generator.
fn next(random: &mut u64) -> u64 {
    *random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *random;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
