//! `loadtest overload`: publishes at a multiple of the server's capacity, and measures refusals, memory and recovery.
//!
//! - Capacity is measured first, with a bounded number of messages in flight.
//! - The same members stay connected throughout and discard their input unparsed, so the generator is not the
//!   bottleneck.
//! - Messages that a publisher cannot write because of TCP backpressure count as held back, not as accepted or refused.
//! - After the overload, new members measure latency to detect when the server has recovered.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::member::{SCRATCH, join, measure};
use super::memory::peak_rss_mib;
use super::peer::Peer;
use super::{EVENT, Outcome, ROOM, Target, TrialError};
use crate::monitor::server::Servers;
use crate::util::clock;
use crate::util::stats::Latency;

/// Messages in flight per publisher while capacity is measured.
const WINDOW: u64 = 400;
/// Warm-up time before capacity is measured.
const WARM_UP: Duration = Duration::from_secs(2);
const CAPACITY_WINDOW: Duration = Duration::from_secs(5);
/// Number of members that join after the overload to measure latency.
const READERS: u32 = 10;
/// Delay before a new member retries after a failed join.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval at which publishers send the messages that are due.
const TICK: Duration = Duration::from_millis(1);
/// Maximum number of messages per write; further due messages are held back.
const AT_ONCE_MAX: u64 = 1_000;
/// Interval of unsolicited pongs, sent by members that discard their input and so never see a ping.
const PONG: Duration = Duration::from_secs(10);
/// After the overload, the publish rate is the capacity divided by this.
const RECOVERY_LOAD_DIVISOR: u64 = 10;
/// The server counts as recovered after the first second with no refusals and a p99 latency of at most this many
/// milliseconds.
const RECOVERED_P99_MS: f64 = 50.0;
const RECOVERY_MAX_S: u64 = 10;
const RECOVERY_TIMEOUT_S: u64 = 30;

/// Arguments of `overload`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OverloadArgs {
    #[command(flatten)]
    target: Target,
    /// Process id of the server.
    #[arg(long, value_name = "PID")]
    server_pid: i32,
    /// Number of members in the room.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    members: u32,
    /// Clients that publish.
    #[arg(long, value_name = "N", default_value_t = 16)]
    publishers: u64,
    /// Publish rate during the overload, as a multiple of the measured capacity.
    #[arg(long, value_name = "N", default_value_t = 10)]
    times: u64,
    /// Duration of the overload, in seconds.
    #[arg(long, value_name = "S", default_value_t = 20)]
    seconds: u64,
    /// Maximum resident memory of the server during the overload.
    #[arg(long, value_name = "MIB", default_value_t = 512.0)]
    ceiling_mib: f64,
}

/// The result of the `overload` trial.
#[derive(Debug, Serialize)]
pub(crate) struct Overload {
    /// Messages per second that the server accepts.
    capacity: u64,
    /// Messages due during the overload. Each counts as `taken` (accepted), `refused` (as `overloaded` with a retry
    /// delay), `strange` (any other reply) or `held_back` (not written or not yet acked).
    offered: u64,
    taken: u64,
    refused: u64,
    strange: u64,
    held_back: u64,
    /// The first unexpected reply.
    strange_answer: Option<String>,
    /// Clients that the server disconnected.
    cut: u32,
    peak_mib: f64,
    ceiling_mib: f64,
    /// Seconds until the server recovered.
    recovered_s: Option<u64>,
}

impl Outcome for Overload {
    /// Whether the server refused the excess correctly, kept its clients, stayed within the memory limit and recovered
    /// in time.
    fn passes(&self) -> bool {
        let too_much = self.refused > 0;
        let recovered = self.recovered_s.is_some_and(|seconds| seconds <= RECOVERY_MAX_S);
        too_much && self.strange == 0 && self.cut == 0 && self.peak_mib <= self.ceiling_mib && recovered
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the server accepts {} messages a second; of {} it accepted {}, refused {} with a retry delay, and \
             held {} back; peak memory {:.0} MiB; ",
            self.capacity, self.offered, self.taken, self.refused, self.held_back, self.peak_mib,
        )?;
        match self.recovered_s {
            Some(seconds) => write!(f, "recovered within {seconds} s")?,
            None => write!(f, "not recovered after {RECOVERY_TIMEOUT_S} s")?,
        }
        if self.cut > 0 {
            write!(f, "; {} clients were disconnected", self.cut)?;
        }
        match &self.strange_answer {
            Some(reply) => write!(f, "; {} unexpected replies, such as {reply}", self.strange),
            None => Ok(()),
        }
    }
}

/// How publishers are paced.
#[derive(Clone, Copy, Debug)]
enum Pace {
    /// Closed loop: messages in flight per publisher.
    Window(u64),
    /// Open loop: messages per second per publisher.
    Rate(u64),
}

/// Message counts by outcome.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    offered: u64,
    accepted: u64,
    refused: u64,
    unexpected: u64,
}

/// State shared by the trial's tasks.
struct Shared {
    pace: Cell<Pace>,
    tally: Cell<Tally>,
    first_unexpected: RefCell<Option<String>>,
    /// Delivery latency at the members that join after the overload.
    latency: RefCell<Latency>,
    done: CancellationToken,
    scratch: RefCell<Vec<u8>>,
}

impl Shared {
    fn count(&self, count: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.get();
        count(&mut tally);
        self.tally.set(tally);
    }

    fn handle_ack(&self, reply: &str) {
        let refused = reply.contains(r#""code":"overloaded""#) && reply.contains(r#""retry_ms":"#);
        self.count(|tally| match reply.contains(r#""ok":true"#) {
            true => tally.accepted += 1,
            false if refused => tally.refused += 1,
            false => tally.unexpected += 1,
        });
        if self.tally.get().unexpected > 0 {
            self.first_unexpected.borrow_mut().get_or_insert_with(|| reply.to_owned());
        }
    }
}

/// Runs the trial.
pub(crate) async fn run(args: &OverloadArgs) -> Result<Overload, TrialError> {
    let shared = Rc::new(Shared {
        pace: Cell::new(Pace::Window(WINDOW)),
        tally: Cell::default(),
        first_unexpected: RefCell::default(),
        latency: RefCell::new(Latency::default()),
        done: CancellationToken::new(),
        scratch: RefCell::new(vec![0; SCRATCH]),
    });
    let (tracker, to) = (TaskTracker::new(), args.target.target);
    let mut clients = Vec::new();
    for _ in 0..args.members {
        let (peer, shared) = (join(Peer::connect(to).await?).await?, shared.clone());
        clients.push(tracker.spawn_local(async move { discard_input(peer, &shared).await }));
    }
    for _ in 0..args.publishers {
        let (peer, shared) = (Peer::connect(to).await?, shared.clone());
        clients.push(tracker.spawn_local(async move { publish(peer, &shared).await }));
    }
    sleep(WARM_UP).await;
    let before = shared.tally.get();
    sleep(CAPACITY_WINDOW).await;
    let capacity = (shared.tally.get().accepted - before.accepted) / CAPACITY_WINDOW.as_secs();

    let before = shared.tally.get();
    shared.pace.set(Pace::Rate(capacity * args.times / args.publishers.max(1)));
    let server = Servers::new(vec![args.server_pid], Vec::new());
    let peak_mib = peak_rss_mib(&server, Duration::from_secs(args.seconds)).await?;
    let after = shared.tally.get();
    shared.pace.set(Pace::Rate((capacity / RECOVERY_LOAD_DIVISOR / args.publishers.max(1)).max(1)));
    let over_ns = clock::now_ns();
    for _ in 0..READERS {
        let shared = shared.clone();
        clients.push(tracker.spawn_local(async move { join_and_measure(to, &shared).await }));
    }
    let recovered_s = recover(&shared, over_ns).await;

    shared.done.cancel();
    let mut cut = 0;
    for client in clients {
        cut += u32::from(!client.await.is_ok_and(|result| result.is_ok()));
    }
    let [offered, taken, refused, strange] = [
        after.offered - before.offered,
        after.accepted - before.accepted,
        after.refused - before.refused,
        after.unexpected - before.unexpected,
    ];
    Ok(Overload {
        capacity,
        offered,
        taken,
        refused,
        strange,
        held_back: offered.saturating_sub(taken + refused + strange),
        strange_answer: shared.first_unexpected.take(),
        cut,
        peak_mib,
        ceiling_mib: args.ceiling_mib,
        recovered_s,
    })
}

/// Joins and measures latency. Retries failed joins, because the server may still be short of memory.
async fn join_and_measure(to: SocketAddr, shared: &Shared) -> Result<(), TrialError> {
    loop {
        match join(Peer::connect(to).await?).await {
            Ok(peer) => return measure(peer, &shared.latency, &shared.done).await,
            Err(error) if shared.done.is_cancelled() => return Err(error),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

/// Waits for a second with no refusals and low latency. Returns the seconds from `since_ns` to its end, or `None` on
/// timeout.
async fn recover(shared: &Shared, since_ns: u64) -> Option<u64> {
    let passed_s = || (clock::now_ns() - since_ns).div_ceil(1_000_000_000);
    while passed_s() < RECOVERY_TIMEOUT_S {
        shared.latency.replace(Latency::default());
        let before = shared.tally.get();
        sleep(Duration::from_secs(1)).await;
        let (now, seen) = (shared.tally.get(), shared.latency.borrow().summary());
        let all_taken = (now.refused, now.unexpected) == (before.refused, before.unexpected);
        if all_taken && seen.count > 0 && seen.p99_ms <= RECOVERED_P99_MS {
            return Some(passed_s());
        }
        let (refused, taken) = (now.refused - before.refused, now.accepted - before.accepted);
        eprintln!("{:>3} s after: {refused} refused, {taken} accepted, p99 {:.0} ms", passed_s(), seen.p99_ms);
    }
    None
}

async fn publish(mut peer: Peer, shared: &Shared) -> Result<(), TrialError> {
    let (mut sent, mut acked) = (0, 0);
    let (mut last_tick_ns, mut credit) = (clock::now_ns(), 0);
    let mut tick = interval(TICK);
    while !shared.done.is_cancelled() {
        tick.tick().await;
        let now_ns = clock::now_ns();
        let due = match shared.pace.get() {
            Pace::Window(window) => window.saturating_sub(sent - acked),
            Pace::Rate(per_second) => {
                credit += (now_ns - last_tick_ns) * per_second;
                let due = credit / 1_000_000_000;
                credit %= 1_000_000_000;
                due
            }
        };
        last_tick_ns = now_ns;
        shared.count(|tally| tally.offered += due);
        for _ in 0..due.min(AT_ONCE_MAX) {
            let args = format!(r#"[{sent},{now_ns},"{:.<90}"]"#, "");
            peer.queue(&format!(r#"42{sent}["room:publish",{{"room":"{ROOM}","event":"{EVENT}","args":{args}}}]"#));
            sent += 1;
        }
        peer.flush().await?;
        peer.read_available(|reply| {
            acked += 1;
            shared.handle_ack(reply);
        })?;
    }
    Ok(())
}

/// Runs a member that discards its input.
async fn discard_input(mut peer: Peer, shared: &Shared) -> Result<(), TrialError> {
    let mut pong = interval(PONG);
    loop {
        tokio::select! {
            () = shared.done.cancelled() => return Ok(()),
            _ = pong.tick() => peer.send("3").await?,
            readable = peer.readable() => {
                readable?;
                peer.discard(&mut shared.scratch.borrow_mut())?;
            }
        }
    }
}
