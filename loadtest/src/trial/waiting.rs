//! `loadtest waiting`: measures the memory of thousands of disconnected sessions, and checks that all can be recovered.
//!
//! Few clients are connected at a time, so memory growth comes from retained sessions. Every client then reconnects,
//! and must recover its session and receive the one message that it missed.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::peer::Peer;
use super::{EVENT, Outcome, Target, TrialError};
use crate::monitor::server::Servers;
use crate::util::clock;
use crate::util::stats::{Latency, Summary};

/// Maximum memory per disconnected session.
const EACH_MAX_KIB: f64 = 8.0;
/// Delay before memory is sampled.
const SETTLE: Duration = Duration::from_secs(3);

/// Arguments of `waiting`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WaitingArgs {
    #[command(flatten)]
    target: Target,
    /// Process id of the server.
    #[arg(long, value_name = "PID")]
    server_pid: i32,
    /// Number of disconnected sessions.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    sessions: usize,
    /// Clients that are connected at a time.
    #[arg(long, value_name = "N", default_value_t = 250)]
    at_once: usize,
    /// Number of rooms; each session joins one.
    #[arg(long, value_name = "N", default_value_t = 100)]
    rooms: usize,
}

/// The result of the `waiting` trial.
#[derive(Debug, Serialize)]
pub(crate) struct Waiting {
    sessions: usize,
    /// Resident memory after one warm-up batch has disconnected; `after_mib` is sampled after all sessions have.
    before_mib: f64,
    after_mib: f64,
    kib_each: f64,
    /// Clients that recovered their session and the missed message.
    back: usize,
    /// Latency from the start of the new connection to the arrival of the missed message.
    returned: Summary,
}

impl Outcome for Waiting {
    /// Whether every session was recovered and the memory per session stayed within the limit.
    fn passes(&self) -> bool {
        self.back == self.sessions && self.kib_each <= EACH_MAX_KIB
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} disconnected sessions cost {:.1} MiB, {:.2} KiB each; {} recovered with their missed message, in \
             {:.2} ms (p50) and {:.2} ms (p99)",
            self.sessions,
            self.after_mib - self.before_mib,
            self.kib_each,
            self.back,
            self.returned.p50_ms,
            self.returned.p99_ms,
        )
    }
}

/// The body of the CONNECT reply.
#[derive(Deserialize)]
struct ConnectReply {
    pid: Option<String>,
}

/// Runs the trial.
pub(crate) async fn run(args: &WaitingArgs) -> Result<Waiting, TrialError> {
    let server = Servers::new(vec![args.server_pid], Vec::new());
    join_and_disconnect(args, 0..args.at_once).await?;
    let before_mib = memory(&server).await?;
    let mut pids = Vec::new();
    for first in (0..args.sessions).step_by(args.at_once.max(1)) {
        pids.extend(join_and_disconnect(args, first..args.sessions.min(first + args.at_once)).await?);
    }
    let after_mib = memory(&server).await?;
    let mut publisher = Peer::connect(args.target.target).await?;
    for room in 0..args.rooms {
        let publish =
            format!(r#"42{room}["room:publish",{{"room":"waiting-{room}","event":"{EVENT}","args":[{room}]}}]"#);
        publisher.send(&publish).await?;
        publisher.expect(&format!(r#"43{room}[{{"ok":true"#), "a successful publish ack").await?;
    }
    let (mut back, mut times) = (0, Latency::default());
    for (number, pid) in pids.iter().enumerate() {
        let begun = clock::now_ns();
        if recovers(args, number, pid).await? {
            back += 1;
            times.record_ns(clock::now_ns() - begun);
        }
    }
    let kib_each = (after_mib - before_mib) * 1024.0 / args.sessions.max(1) as f64;
    Ok(Waiting { sessions: args.sessions, before_mib, after_mib, kib_each, back, returned: times.summary() })
}

/// Connects a batch of clients, joins each to a room, and drops all connections. Returns their private session ids.
async fn join_and_disconnect(args: &WaitingArgs, numbers: std::ops::Range<usize>) -> Result<Vec<String>, TrialError> {
    let (mut peers, mut pids) = (Vec::new(), Vec::new());
    for number in numbers {
        let (mut peer, pid) = connect(args, r#"{"recovery":true}"#).await?;
        let room = number % args.rooms.max(1);
        peer.send(&format!(r#"420["room:join",{{"room":"waiting-{room}"}}]"#)).await?;
        peer.expect(r#"430[{"ok":true"#, "a successful join ack").await?;
        pids.push(pid);
        peers.push(peer);
    }
    Ok(pids)
}

/// Reconnects a client. Returns whether it recovered its session and received the missed message.
async fn recovers(args: &WaitingArgs, number: usize, pid: &str) -> Result<bool, TrialError> {
    let (mut peer, now) = connect(args, &format!(r#"{{"recovery":true,"pid":"{pid}"}}"#)).await?;
    let missed = format!(r#"42["{EVENT}",{},"#, number % args.rooms.max(1));
    Ok(now == pid && peer.packet().await?.starts_with(&missed))
}

async fn connect(args: &WaitingArgs, auth: &str) -> Result<(Peer, String), TrialError> {
    let (peer, reply) = Peer::connect_with(args.target.target, None, auth).await?;
    match serde_json::from_str(&reply[2..]) {
        Ok(ConnectReply { pid: Some(pid) }) => Ok((peer, pid)),
        Ok(ConnectReply { pid: None }) | Err(_) => Err(TrialError::Unexpected { wanted: "a private id", seen: reply }),
    }
}

/// The server's resident memory in MiB, sampled after a settling delay.
async fn memory(server: &Servers) -> Result<f64, TrialError> {
    tokio::time::sleep(SETTLE).await;
    Ok(server.usage()?.unwrap_or_default().rss_bytes as f64 / f64::from(1 << 20))
}
