//! Scale tests with more WebSockets than a process can open: the cost of an idle connection, a heartbeat and a
//! delivery.
//!
//! The shard, its turns, the reader tasks and the frames are real; only the sockets are in-memory streams. To run a
//! million connections, which takes a minute and a half:
//!
//! `CROWD=1000000 cargo test --release -p node --lib a_crowd -- --nocapture`

use std::{
    io::{self, Read as _},
    sync::Mutex,
    task::{self, Poll, Waker},
};

use protocol::engine::frame::{next_frame, put_masked_text};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

use super::*;
use crate::{
    app::parts_alone,
    shard::{handler::NoHandler, raw_socket::Stream, tcp::Tcp},
    state::admission,
    util::runtime,
};

const UNLIMITED: &str = "limits.per_ip = 0\nlimits.per_ip_rate = 0\nlimits.connections = 1000000";
/// A pong frame with an all-zero mask.
const PONG: &[u8] = b"\x81\x81\0\0\0\x003";

/// The production allocator, wrapped to count allocated bytes.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: cap::Cap<tikv_jemallocator::Jemalloc> = cap::Cap::new(tikv_jemallocator::Jemalloc, usize::MAX);

/// Counters summed over all clients.
#[derive(Debug, Default)]
struct Seen {
    acks: AtomicUsize,
    pings: AtomicUsize,
    events: AtomicUsize,
    /// How often a reader task polled its client for input.
    looks: AtomicUsize,
}

/// A client that replies to heartbeats. It runs in the same process, so its cost is included in the server's.
#[derive(Debug)]
struct Client {
    seen: Arc<Seen>,
    /// The bytes that the server has not read yet, and the waker of the reader task.
    said: Mutex<(Vec<u8>, Option<Waker>)>,
}

impl Client {
    fn say(&self, frames: &[u8]) {
        let (said, waker) = &mut *self.said.lock().unwrap();
        said.extend_from_slice(frames);
        waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Stream for Client {
    fn write(&self, mut bytes: &[u8]) {
        while let Some((_, payload, length)) = next_frame(bytes).unwrap() {
            match &bytes[payload] {
                b"2" => {
                    self.seen.pings.fetch_add(1, Ordering::Relaxed);
                    self.say(PONG);
                }
                [b'4', b'2', ..] => _ = self.seen.events.fetch_add(1, Ordering::Relaxed),
                ack @ [b'4', b'3', ..] if ack.windows(9).any(|bytes| bytes == b"\"ok\":true") => {
                    self.seen.acks.fetch_add(1, Ordering::Relaxed);
                }
                [b'0', ..] | [b'4', b'0', ..] => {}
                other => panic!("a client received an unexpected packet: {}", String::from_utf8_lossy(other)),
            }
            bytes = &bytes[length..];
        }
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let said = std::mem::take(&mut self.said.lock().unwrap().0);
        if said.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { said.as_slice().read(buffer) }
    }

    fn poll_read_ready(&self, cx: &mut task::Context<'_>) -> Poll<()> {
        self.seen.looks.fetch_add(1, Ordering::Relaxed);
        let (said, waker) = &mut *self.said.lock().unwrap();
        if said.is_empty() {
            *waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

/// A shard and its clients.
struct Crowd {
    shard: Rc<Shard>,
    seen: Arc<Seen>,
}

impl Crowd {
    /// Runs a shard with these settings until `scenario` completes.
    fn run(settings: &str, story: impl AsyncFnOnce(&Crowd)) {
        let runtime = runtime::single_threaded().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let (context, slots, _inbox) = parts_alone(&format!("{UNLIMITED}\n{settings}"), NoHandler).unwrap();
            let crowd = Crowd { shard: Shard::new(0, context, slots, CancellationToken::new()), seen: Arc::default() };
            tokio::select! {
                () = turns(&crowd.shard) => unreachable!("the shard is never cancelled"),
                () = story(&crowd) => {}
            }
        });
    }

    /// Connects another client, which joins this room.
    fn enter(&self, room: usize) -> Arc<Client> {
        let client = Arc::new(Client { seen: self.seen.clone(), said: Mutex::default() });
        client.say(&frames(&["40", &format!(r#"420["room:join",{{"room":"r{room}"}}]"#)]));
        let now = clock::now();
        let newcomer = self.shard.context().admit([127, 0, 0, 1].into(), &admission::handshake(), now).ok().unwrap();
        self.shard.with(|gateway| gateway.open_websocket(newcomer, Tcp::in_memory(client.clone()), Bytes::new(), now));
        client
    }
}

fn frames(packets: &[&str]) -> Vec<u8> {
    let mut frames = Vec::new();
    packets.iter().for_each(|packet| put_masked_text(&mut frames, &[packet.as_bytes()], [0; 4]));
    frames
}

async fn until(count: &AtomicUsize, wanted: usize) {
    let reached = async {
        while count.load(Ordering::Relaxed) < wanted {
            sleep(Duration::from_millis(1)).await;
        }
    };
    assert!(timeout(Duration::from_secs(60), reached).await.is_ok(), "{count:?} of {wanted}");
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

#[test]
fn a_crowd_that_says_nothing_stays() {
    const ROOM_MEMBERS: usize = 10;
    /// Clients connect in this many groups over one ping interval, so that their heartbeats are spread out as in
    /// production.
    const GROUPS: u32 = 100;
    let (count, interval) = match std::env::var("CROWD") {
        Ok(count) => (count.parse().unwrap(), Duration::from_secs(25)),
        Err(_) => (1_000, Duration::from_millis(500)),
    };
    Crowd::run(&format!("socketio.ping_interval = \"{}ms\"", interval.as_millis()), async |crowd| {
        let (before, start) = (crate::state::memory::resident().unwrap(), Deadline::from_std(clock::now()));
        let (mut numbers, group) = (0..count, usize::div_ceil(count, GROUPS as usize));
        for turn in 1..=GROUPS {
            numbers.by_ref().take(group).for_each(|number| drop(crowd.enter(number / ROOM_MEMBERS)));
            sleep_until(start + interval * turn / GROUPS).await;
        }
        until(&crowd.seen.acks, count).await;
        let (pings, time) = (crowd.seen.pings.load(Ordering::Relaxed), thread_time());
        sleep(2 * interval).await;
        // A client is pinged again only after it has replied.
        until(&crowd.seen.pings, pings + 2 * count).await;
        let (pings, time) = (crowd.seen.pings.load(Ordering::Relaxed) - pings, thread_time() - time);
        let bytes = crate::state::memory::resident().unwrap().saturating_sub(before);
        assert_eq!(
            crowd.shard.context().metrics.connections.of(crate::metrics::Transport::WebSocket).get(),
            count as i64
        );
        println!(
            "{count} WebSockets in memory: {} B each; {pings} heartbeats took {:.2} s of the processor, {:.2} µs each",
            bytes / count as u64,
            time.as_secs_f64(),
            time.as_secs_f64() * 1e6 / pings as f64,
        );
    });
}

#[test]
#[cfg(feature = "jemalloc")]
fn a_delivery_allocates_nothing_and_wakes_nobody() {
    const MEMBERS: usize = 5_000;
    let allocated = || ALLOCATOR.total_allocated();
    Crowd::run("", async |crowd| {
        let (seen, publisher) = (&crowd.seen, crowd.enter(1));
        (0..MEMBERS).for_each(|_| drop(crowd.enter(0)));
        until(&seen.acks, MEMBERS + 1).await;
        let mut costs = Vec::new();
        for round in 1..=5 {
            let before = (allocated(), seen.looks.load(Ordering::Relaxed));
            publisher.say(&frames(&[r#"42["room:publish",{"room":"r0","event":"e","args":["hello"]}]"#]));
            until(&seen.events, round * MEMBERS).await;
            costs.push((allocated() - before.0, seen.looks.load(Ordering::Relaxed) - before.1));
        }
        // Take the minimum: the first round fills long-lived buffers, and other threads may allocate meanwhile. The
        // smallest allocation is eight bytes.
        let (bytes, looks) = costs.iter().min().unwrap();
        println!("bytes allocated and reader polls for {MEMBERS} deliveries: {costs:?}");
        assert!(*bytes < 2 * MEMBERS && *looks <= 2, "{costs:?}");
    });
}
