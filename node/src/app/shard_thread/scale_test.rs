//! Scale tests with more WebSockets than a process can open: the cost of an idle connection, a heartbeat and a
//! delivery.
//!
//! The shard, its turns, the readers and the frames are real; only the sockets are in-memory streams. To run a
//! million connections, which takes a minute and a half:
//!
//! `CROWD=1000000 cargo test --release -p node --lib a_crowd -- --nocapture`

use std::{
    io::{self, Read as _},
    sync::Mutex,
};

use protocol::engine::frame::{next_frame, put_masked_text};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant as Deadline, sleep, sleep_until};

use super::*;
use crate::{
    app::parts_alone,
    runtime,
    shard::{
        handler::NoHandler,
        transport::{
            raw_socket::{ReaderWaker, Stream},
            tcp::Tcp,
        },
    },
    state::admission,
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
struct Counters {
    acks: AtomicUsize,
    pings: AtomicUsize,
    events: AtomicUsize,
    /// How often a reader read from its client.
    reads: AtomicUsize,
}

/// A client that replies to heartbeats. It runs in the same process, so its cost is included in the server's.
#[derive(Debug)]
struct Client {
    counters: Arc<Counters>,
    /// The bytes that the server has not read yet, and the waker of the reader.
    unread: Mutex<(Vec<u8>, Option<ReaderWaker>)>,
}

impl Client {
    fn send(&self, frames: &[u8]) {
        let (unread, waker) = &mut *self.unread.lock().unwrap();
        unread.extend_from_slice(frames);
        waker.iter().for_each(ReaderWaker::wake);
    }
}

impl Stream for Client {
    fn write(&self, mut bytes: &[u8]) {
        while let Some((_, payload, length)) = next_frame(bytes).unwrap() {
            match &bytes[payload] {
                b"2" => {
                    self.counters.pings.fetch_add(1, Ordering::Relaxed);
                    self.send(PONG);
                }
                [b'4', b'2', ..] => _ = self.counters.events.fetch_add(1, Ordering::Relaxed),
                ack @ [b'4', b'3', ..] if ack.windows(9).any(|bytes| bytes == b"\"ok\":true") => {
                    self.counters.acks.fetch_add(1, Ordering::Relaxed);
                }
                [b'0', ..] | [b'4', b'0', ..] => {}
                other => panic!("a client received an unexpected packet: {}", String::from_utf8_lossy(other)),
            }
            bytes = &bytes[length..];
        }
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.counters.reads.fetch_add(1, Ordering::Relaxed);
        let unread = std::mem::take(&mut self.unread.lock().unwrap().0);
        if unread.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { unread.as_slice().read(buffer) }
    }

    fn register(&self, waker: ReaderWaker) {
        self.unread.lock().unwrap().1 = Some(waker);
    }
}

/// A shard and its clients.
struct ScaleTest {
    shard: Rc<Shard>,
    counters: Arc<Counters>,
}

impl ScaleTest {
    /// Runs a shard with these settings until `scenario` completes.
    fn run(settings: &str, scenario: impl AsyncFnOnce(&ScaleTest)) {
        let runtime = runtime::single_threaded().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let (context, slots, inbox) = parts_alone(&format!("{UNLIMITED}\n{settings}"), NoHandler).unwrap();
            let crowd =
                ScaleTest { shard: Shard::new(0, context, slots, CancellationToken::new()), counters: Arc::default() };
            let (mut readers, timers) = (Readers::new().unwrap(), Timers::start().unwrap());
            tokio::select! {
                () = turns(&crowd.shard, &mut readers, inbox, &timers) => unreachable!("the shard is never cancelled"),
                () = scenario(&crowd) => {}
            }
        });
    }

    /// Connects another client, which joins this room.
    fn enter(&self, room: usize) -> Arc<Client> {
        self.connect(&["40", &format!(r#"420["room:join",{{"room":"r{room}"}}]"#)])
    }

    /// Connects another client, which sends these packets.
    fn connect(&self, packets: &[&str]) -> Arc<Client> {
        let client = Arc::new(Client { counters: self.counters.clone(), unread: Mutex::default() });
        client.send(&frames(packets));
        let now = clock::now();
        let new_session = self.shard.context().admit([127, 0, 0, 1].into(), &admission::handshake(), now).ok().unwrap();
        self.shard.with(|gateway| {
            gateway.open_websocket(new_session, Tcp::in_memory(client.clone()), None, false, Bytes::new(), now);
        });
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
fn a_crowd_of_idle_websockets_stays_connected() {
    const ROOM_MEMBERS: usize = 10;
    /// Clients connect in this many groups over one ping interval, so that their heartbeats are spread out as in
    /// production.
    const GROUPS: u32 = 100;
    let (count, interval) = match std::env::var("CROWD") {
        Ok(count) => (count.parse().unwrap(), Duration::from_secs(25)),
        Err(_) => (1_000, Duration::from_millis(500)),
    };
    ScaleTest::run(&format!("socketio.ping_interval = \"{}ms\"", interval.as_millis()), async |crowd| {
        let (before, start) = (crate::state::memory::resident().unwrap(), Deadline::from_std(clock::now()));
        let (mut numbers, group) = (0..count, usize::div_ceil(count, GROUPS as usize));
        for turn in 1..=GROUPS {
            numbers.by_ref().take(group).for_each(|number| drop(crowd.enter(number / ROOM_MEMBERS)));
            sleep_until(start + interval * turn / GROUPS).await;
        }
        until(&crowd.counters.acks, count).await;
        let (pings, time) = (crowd.counters.pings.load(Ordering::Relaxed), thread_time());
        sleep(2 * interval).await;
        // A client is pinged again only after it has replied.
        until(&crowd.counters.pings, pings + 2 * count).await;
        let (pings, time) = (crowd.counters.pings.load(Ordering::Relaxed) - pings, thread_time() - time);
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
fn a_delivery_allocates_nothing_and_wakes_no_task() {
    const MEMBERS: usize = 5_000;
    let allocated = || ALLOCATOR.total_allocated();
    ScaleTest::run("", async |crowd| {
        let (counters, publisher) = (&crowd.counters, crowd.enter(1));
        (0..MEMBERS).for_each(|_| drop(crowd.enter(0)));
        until(&counters.acks, MEMBERS + 1).await;
        let mut costs = Vec::new();
        for round in 1..=5 {
            let before = (allocated(), counters.reads.load(Ordering::Relaxed));
            publisher.send(&frames(&[r#"42["room:publish",{"room":"r0","event":"e","args":["hello"]}]"#]));
            until(&counters.events, round * MEMBERS).await;
            costs.push((allocated() - before.0, counters.reads.load(Ordering::Relaxed) - before.1));
        }
        // The first round includes the last reads of the joins. Take the cheapest of the others, because other threads
        // may allocate meanwhile. The smallest allocation is eight bytes, so under two bytes per member rules out an
        // allocation per delivery.
        let (bytes, reads) = costs[1..].iter().min().unwrap();
        println!("bytes allocated and reads for {MEMBERS} deliveries: {costs:?}");
        assert!(*bytes < 2 * MEMBERS && *reads <= 2, "{costs:?}");
    });
}

#[test]
fn with_workers_a_second_read_follows_a_short_one_only_soon_after_an_unfinished_turn() {
    tokio::task::LocalSet::new().block_on(&runtime::single_threaded().unwrap(), async {
        let (context, slots, _inbox) = parts_alone("workers.enabled = true", NoHandler).unwrap();
        let crowd =
            ScaleTest { shard: Shard::new(0, context, slots, CancellationToken::new()), counters: Arc::default() };
        let (client, mut readers, now) = (crowd.connect(&[]), Readers::new().unwrap(), clock::now());
        for task in crowd.shard.turn(now) {
            start(&crowd.shard, &mut readers, task);
        }
        let reads_of_a_message = |readers: &mut Readers, at| {
            client.send(PONG);
            while readers.has_ready() {
                readers.serve(&crowd.shard, at);
            }
            crowd.counters.reads.swap(0, Ordering::Relaxed)
        };
        assert_eq!(reads_of_a_message(&mut readers, now), 1);
        readers.note_unfinished_turn(now);
        assert_eq!(reads_of_a_message(&mut readers, now), 2);
        assert_eq!(reads_of_a_message(&mut readers, now + Duration::from_secs(2)), 1);
    });
}
