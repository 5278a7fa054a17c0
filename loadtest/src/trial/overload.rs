//! `loadtest overload`: ten times as many messages as a server takes, and what becomes of them and of the server.
//!
//! Invariants: what the server takes is found out first, with a bounded number of messages on the way; the same clients are
//! there all the time, and throw away unread what they get, so that the generator is not the first that has enough; what a
//! publisher cannot write because the server does not read it is neither taken nor refused, but held back; newcomers tell
//! when the server is itself again.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::peer::Peer;
use super::stalled::{join, measure, watch};
use super::{EVENT, ROOM, Target, TrialError};
use crate::clock;
use crate::server::Servers;
use crate::stats::Latency;

/// Messages of a publisher that are on the way while it is found out what the server takes.
const WINDOW: u64 = 400;
/// Time to get going, and to find out.
const SETTLE: Duration = Duration::from_secs(2);
const FIND_OUT: Duration = Duration::from_secs(5);
/// Newcomers, who read what they get.
const READERS: u32 = 10;
/// How long a newcomer waits who was refused.
const COMES_AGAIN: Duration = Duration::from_millis(250);
/// How often publishers look at the clock.
const TICK: Duration = Duration::from_millis(1);
/// Messages that a publisher writes at once; what is due beyond them is held back.
const AT_ONCE_MAX: u64 = 1_000;
/// Whoever reads nothing answers no ping, and says unasked that it is there.
const PONG: Duration = Duration::from_secs(10);
/// Bytes that are thrown away at once.
const SCRATCH: usize = 64 * 1024;
/// Of what the server takes, the load afterwards: one in so many.
const AFTERWARDS: u64 = 10;
/// A server is itself again after the first second in which messages are this quick (p99) and none is refused.
const CALM_MS: f64 = 50.0;
const RECOVERY_MAX_S: u64 = 10;
const PATIENCE_S: u64 = 30;

/// What to try.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OverloadArgs {
    #[command(flatten)]
    target: Target,
    /// The server's process.
    #[arg(long, value_name = "PID")]
    server_pid: i32,
    /// Members of the one room.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    members: u32,
    /// Clients that publish.
    #[arg(long, value_name = "N", default_value_t = 16)]
    publishers: u64,
    /// How many times what the server takes.
    #[arg(long, value_name = "N", default_value_t = 10)]
    times: u64,
    /// For how long, in seconds.
    #[arg(long, value_name = "S", default_value_t = 20)]
    seconds: u64,
    /// Resident memory that the server may have meanwhile.
    #[arg(long, value_name = "MIB", default_value_t = 512.0)]
    ceiling_mib: f64,
}

/// What came of it.
#[derive(Debug, Serialize)]
pub(crate) struct Overload {
    /// Messages a second that the server takes.
    capacity: u64,
    /// Of the messages that were due during the overload: all, those that were taken, those refused as `overloaded` with a time
    /// to try again, those answered otherwise, and those that could not even be written or had no answer yet.
    offered: u64,
    taken: u64,
    refused: u64,
    strange: u64,
    held_back: u64,
    /// The first strange answer.
    strange_answer: Option<String>,
    /// Clients that the server cut off.
    cut: u32,
    peak_mib: f64,
    ceiling_mib: f64,
    /// Seconds until it was itself again.
    recovered_s: Option<u64>,
}

impl Overload {
    /// Whether the server said what it must, kept its clients and its memory, and came back in time.
    pub(crate) fn holds(&self) -> bool {
        let too_much = self.refused > 0;
        let recovered = self.recovered_s.is_some_and(|seconds| seconds <= RECOVERY_MAX_S);
        too_much && self.strange == 0 && self.cut == 0 && self.peak_mib <= self.ceiling_mib && recovered
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the server takes {} messages a second; of {} it took {}, refused {} with a time to try again, and held {} back; \
             {:.0} MiB at most; ",
            self.capacity, self.offered, self.taken, self.refused, self.held_back, self.peak_mib,
        )?;
        match self.recovered_s {
            Some(seconds) => write!(f, "itself again within {seconds} s")?,
            None => write!(f, "not itself again after {PATIENCE_S} s")?,
        }
        if self.cut > 0 {
            write!(f, "; {} clients were cut off", self.cut)?;
        }
        match &self.strange_answer {
            Some(answer) => write!(f, "; {} answers were strange, such as {answer}", self.strange),
            None => Ok(()),
        }
    }
}

/// When publishers publish.
#[derive(Clone, Copy, Debug)]
enum Pace {
    /// So many messages of each on the way.
    Window(u64),
    /// So many of each a second.
    Rate(u64),
}

/// What became of messages.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    offered: u64,
    taken: u64,
    refused: u64,
    strange: u64,
}

/// What the tasks share.
struct Stage {
    pace: Cell<Pace>,
    tally: Cell<Tally>,
    strange_answer: RefCell<Option<String>>,
    /// What members that read see.
    latency: RefCell<Latency>,
    over: CancellationToken,
    scratch: RefCell<Vec<u8>>,
}

impl Stage {
    fn count(&self, count: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.get();
        count(&mut tally);
        self.tally.set(tally);
    }

    fn handle_answer(&self, answer: &str) {
        let refused = answer.contains(r#""code":"overloaded""#) && answer.contains(r#""retry_ms":"#);
        self.count(|tally| match answer.contains(r#""ok":true"#) {
            true => tally.taken += 1,
            false if refused => tally.refused += 1,
            false => tally.strange += 1,
        });
        if self.tally.get().strange > 0 {
            self.strange_answer.borrow_mut().get_or_insert_with(|| answer.to_owned());
        }
    }
}

/// Runs the trial.
pub(super) async fn run(args: &OverloadArgs) -> Result<Overload, TrialError> {
    let stage = Rc::new(Stage {
        pace: Cell::new(Pace::Window(WINDOW)),
        tally: Cell::default(),
        strange_answer: RefCell::default(),
        latency: RefCell::new(Latency::new()),
        over: CancellationToken::new(),
        scratch: RefCell::new(vec![0; SCRATCH]),
    });
    let (tracker, to) = (TaskTracker::new(), args.target.target);
    let mut clients = Vec::new();
    for _ in 0..args.members {
        let (peer, stage) = (join(Peer::connect(to).await?).await?, stage.clone());
        clients.push(tracker.spawn_local(async move { throw_away(peer, &stage).await }));
    }
    for _ in 0..args.publishers {
        let (peer, stage) = (Peer::connect(to).await?, stage.clone());
        clients.push(tracker.spawn_local(async move { publish(peer, &stage).await }));
    }
    sleep(SETTLE).await;
    let before = stage.tally.get();
    sleep(FIND_OUT).await;
    let capacity = (stage.tally.get().taken - before.taken) / FIND_OUT.as_secs();

    let before = stage.tally.get();
    stage.pace.set(Pace::Rate(capacity * args.times / args.publishers.max(1)));
    let server = Servers::new(vec![args.server_pid], Vec::new());
    let peak_mib = watch(&server, Duration::from_secs(args.seconds)).await?;
    let after = stage.tally.get();
    stage.pace.set(Pace::Rate((capacity / AFTERWARDS / args.publishers.max(1)).max(1)));
    let over_ns = clock::now_ns();
    for _ in 0..READERS {
        let stage = stage.clone();
        clients.push(tracker.spawn_local(async move { come_and_measure(to, &stage).await }));
    }
    let recovered_s = recover(&stage, over_ns).await;

    stage.over.cancel();
    let mut cut = 0;
    for client in clients {
        cut += u32::from(!client.await.is_ok_and(|lived| lived.is_ok()));
    }
    let [offered, taken, refused, strange] = [
        after.offered - before.offered,
        after.taken - before.taken,
        after.refused - before.refused,
        after.strange - before.strange,
    ];
    Ok(Overload {
        capacity,
        offered,
        taken,
        refused,
        strange,
        held_back: offered.saturating_sub(taken + refused + strange),
        strange_answer: stage.strange_answer.take(),
        cut,
        peak_mib,
        ceiling_mib: args.ceiling_mib,
        recovered_s,
    })
}

/// A newcomer, who tries again for as long as he is refused: memory may be short for a while yet.
async fn come_and_measure(to: SocketAddr, stage: &Stage) -> Result<(), TrialError> {
    loop {
        match join(Peer::connect(to).await?).await {
            Ok(peer) => return measure(peer, &stage.latency, &stage.over).await,
            Err(error) if stage.over.is_cancelled() => return Err(error),
            Err(_) => sleep(COMES_AGAIN).await,
        }
    }
}

/// Seconds from then on until the server had been itself for one; nothing if it never was.
async fn recover(stage: &Stage, since_ns: u64) -> Option<u64> {
    let passed_s = || (clock::now_ns() - since_ns).div_ceil(1_000_000_000);
    while passed_s() < PATIENCE_S {
        stage.latency.replace(Latency::new());
        let before = stage.tally.get();
        sleep(Duration::from_secs(1)).await;
        let (now, seen) = (stage.tally.get(), stage.latency.borrow().summary());
        let all_taken = (now.refused, now.strange) == (before.refused, before.strange);
        if all_taken && seen.count > 0 && seen.p99_ms <= CALM_MS {
            return Some(passed_s());
        }
        let (refused, taken) = (now.refused - before.refused, now.taken - before.taken);
        eprintln!("{:>3} s after: {refused} refused, {taken} taken, p99 {:.0} ms", passed_s(), seen.p99_ms);
    }
    None
}

async fn publish(mut peer: Peer, stage: &Stage) -> Result<(), TrialError> {
    let (mut sent, mut answered) = (0, 0);
    let (mut looked_ns, mut credit) = (clock::now_ns(), 0);
    let mut tick = interval(TICK);
    while !stage.over.is_cancelled() {
        tick.tick().await;
        let now_ns = clock::now_ns();
        let due = match stage.pace.get() {
            Pace::Window(window) => window.saturating_sub(sent - answered),
            Pace::Rate(per_second) => {
                credit += (now_ns - looked_ns) * per_second;
                let due = credit / 1_000_000_000;
                credit %= 1_000_000_000;
                due
            }
        };
        looked_ns = now_ns;
        stage.count(|tally| tally.offered += due);
        for _ in 0..due.min(AT_ONCE_MAX) {
            let args = format!(r#"[{sent},{now_ns},"{:.<90}"]"#, "");
            peer.queue(&format!(r#"42{sent}["room:publish",{{"room":"{ROOM}","event":"{EVENT}","args":{args}}}]"#));
            sent += 1;
        }
        peer.flush().await?;
        peer.packets_at_hand(|answer| {
            answered += 1;
            stage.handle_answer(answer);
        })?;
    }
    Ok(())
}

/// A member that does not look at what it gets.
async fn throw_away(mut peer: Peer, stage: &Stage) -> Result<(), TrialError> {
    let mut pong = interval(PONG);
    loop {
        tokio::select! {
            () = stage.over.cancelled() => return Ok(()),
            _ = pong.tick() => peer.say("3").await?,
            readable = peer.readable() => {
                readable?;
                peer.discard(&mut stage.scratch.borrow_mut())?;
            }
        }
    }
}
