//! `loadtest stalled`: most members of a room stop reading. Measures server memory and the latency of the other
//! members.
//!
//! The same members stay connected throughout, so only their reading changes. Latency is measured for equal periods
//! before and after they stop. Memory is the server's resident memory plus the kernel's buffers for all TCP sockets of
//! the machine, both sampled five times per second.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::member::{SCRATCH, join, measure};
use super::memory::{kernel_bytes, peak_rss_mib, sample_peak_mib};
use super::peer::Peer;
use super::publisher::{self, Pace, Progress};
use super::{Outcome, Target, TrialError};
use crate::monitor::server::Servers;
use crate::util::stats::{Latency, Summary};

/// Receive buffer size of a member that will stall; small, so that backpressure reaches the server quickly.
const RECEIVE_BUFFER: u32 = 4_096;
/// Interval at which members drain their sockets.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS_PER_PONG: u32 = 10;
const FINAL_POLLS: u32 = 10;
/// Time between the last join and measuring.
const SETTLE: Duration = Duration::from_secs(2);
/// Maximum memory that the stalled members may cost in total.
const MEMORY_MAX_MIB: f64 = 64.0;
/// Maximum factor by which the p99 latency of the other members may increase.
const LATENCY_RATIO_MAX: f64 = 1.10;

/// Arguments of `stalled`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StalledArgs {
    #[command(flatten)]
    target: Target,
    /// Process id of the server.
    #[arg(long, value_name = "PID")]
    server_pid: i32,
    /// Members that stop reading.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    members: u32,
    /// Members that keep reading and measure latency.
    #[arg(long, value_name = "N", default_value_t = 50)]
    others: u32,
    /// Messages a second.
    #[arg(long, value_name = "R", default_value_t = 50)]
    rate: u32,
    /// Bytes of filler in a message.
    #[arg(long, value_name = "B", default_value_t = 1_024)]
    payload: usize,
    /// Seconds to measure, both before and after the members stop reading.
    #[arg(long, value_name = "S", default_value_t = 15)]
    seconds: u64,
    /// Auth payload of the members that stop reading, such as `{"recovery":true}`.
    #[arg(long, value_name = "JSON", default_value = "")]
    auth: String,
}

/// The result of the `stalled` trial.
#[derive(Debug, Serialize)]
pub(crate) struct Stalled {
    members: u32,
    /// Stalled members that were still connected at the end.
    kept: u32,
    /// Latency of the other members before the stall; `stalled` is their latency during it.
    reading: Summary,
    stalled: Summary,
    /// Peak resident memory before the stall; `peak_mib` is the peak during it.
    before_mib: f64,
    peak_mib: f64,
    /// Peak kernel TCP memory during the stall, above its level before any client connected.
    kernel_mib: f64,
    refused: u64,
}

impl Stalled {
    /// Memory that stalled members cost.
    fn cost_mib(&self) -> f64 {
        self.peak_mib - self.before_mib + self.kernel_mib
    }

    fn ratio(&self) -> f64 {
        self.stalled.p99_ms / self.reading.p99_ms
    }
}

impl Outcome for Stalled {
    /// Whether memory and latency stayed within their limits and no publish was refused.
    fn passes(&self) -> bool {
        self.cost_mib() <= MEMORY_MAX_MIB && self.ratio() <= LATENCY_RATIO_MAX && self.refused == 0
    }
}

impl fmt::Display for Stalled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stalled { members, kept, reading, stalled, before_mib, peak_mib, kernel_mib, .. } = self;
        let (cost_mib, ratio) = (self.cost_mib(), self.ratio());
        writeln!(
            f,
            "{members} stalled members ({kept} still connected) cost {cost_mib:.1} MiB (resident {before_mib:.1} to \
             {peak_mib:.1}, {kernel_mib:.1} in the kernel); the other members' p99 changed by a factor of {ratio:.2}: \
             p50 {:.2} and p99 {:.2} ms before, p50 {:.2} and p99 {:.2} ms during the stall",
            reading.p50_ms, reading.p99_ms, stalled.p50_ms, stalled.p99_ms,
        )
    }
}

/// State shared by the trial's tasks.
struct Shared {
    progress: Progress,
    /// Delivery latency at the reading members in the current period.
    latency: RefCell<Latency>,
    stalled: Cell<bool>,
    done: CancellationToken,
    scratch: RefCell<Vec<u8>>,
}

/// Runs the trial.
pub(crate) async fn run(args: &StalledArgs) -> Result<Stalled, TrialError> {
    let state = Rc::new(Shared {
        progress: Progress::default(),
        latency: RefCell::default(),
        stalled: Cell::new(false),
        done: CancellationToken::new(),
        scratch: RefCell::new(vec![0; SCRATCH]),
    });
    let tracker = TaskTracker::new();
    let (to, kernel_before) = (args.target.target, kernel_bytes()?);
    let (mut members, mut tasks) = (Vec::new(), Vec::new());
    for _ in 0..args.members {
        let (peer, state) =
            (join(Peer::connect_with(to, Some(RECEIVE_BUFFER), &args.auth).await?.0).await?, state.clone());
        members.push(tracker.spawn_local(async move { stall(peer, &state).await }));
    }
    for _ in 0..args.others {
        let (peer, state) = (join(Peer::connect(to).await?).await?, state.clone());
        tasks.push(tracker.spawn_local(async move { measure(peer, &state.latency, &state.done).await }));
    }
    let (for_publisher, pace) = (state.clone(), Pace { rate: args.rate, payload: args.payload });
    tasks.push(tracker.spawn_local(async move { publisher::publish(to, pace, &for_publisher.progress).await }));

    let server = Servers::new(vec![args.server_pid], Vec::new());
    let measured = Duration::from_secs(args.seconds);
    tokio::time::sleep(SETTLE).await;
    state.latency.take();
    let before_mib = peak_rss_mib(&server, measured).await?;
    let reading = state.latency.borrow().summary();
    state.stalled.set(true);
    state.latency.take();
    let kernel = sample_peak_mib(measured, || Ok(kernel_bytes()?.saturating_sub(kernel_before)));
    let (peak_mib, kernel_mib) = tokio::try_join!(peak_rss_mib(&server, measured), kernel)?;
    let stalled = state.latency.borrow().summary();

    state.progress.stop.set(true);
    state.done.cancel();
    let mut kept = 0;
    for member in members {
        kept += u32::from(member.await.is_ok_and(|result| result.is_ok()));
    }
    for task in tasks {
        task.await.unwrap_or(Ok(()))?;
    }
    let (members, refused) = (args.members, state.progress.refused.get());
    Ok(Stalled { members, kept, reading, stalled, before_mib, peak_mib, kernel_mib, refused })
}

/// Runs a member that discards its input until the stall begins, then reads nothing, and finally checks whether it is
/// still connected. It never sees pings, so it sends unsolicited pongs, which are harmless.
async fn stall(mut peer: Peer, state: &Shared) -> Result<(), TrialError> {
    let mut polls = 0_u32;
    while !state.done.is_cancelled() {
        if !state.stalled.get() {
            peer.discard(&mut state.scratch.borrow_mut())?;
            polls += 1;
            if polls.is_multiple_of(POLLS_PER_PONG) {
                peer.send("3").await?;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // Read repeatedly: a close by the server becomes visible only after all data that the kernel still buffers.
    for _ in 0..FINAL_POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        peer.discard(&mut state.scratch.borrow_mut())?;
    }
    Ok(())
}
