//! `cargo xtask trial crowd`: three nodes with tens of thousands of recoverable clients in small rooms. One node is
//! killed.
//!
//! The generator measures two steps: a steady one for the cost model, and one with the crash. The killed node is
//! restarted, as a StatefulSet would do, because two processes may not have enough file descriptors for all clients.
//!
//! Invariant: the trial fails unless the killed node had its share of the clients, and every member kept its session.

use super::{peers::Program, servers::Layout};
use crate::{clock, run, server};
use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const SERVERS: usize = 3;
const ROOM_MEMBERS: u32 = 10;
/// New connections per second.
const ARRIVALS: u32 = 1_500;
const STEADY_SECONDS: u64 = 30;
const CRASH_SECONDS: u64 = 60;
/// The time from the end of the steady step's load to the kill, and from the kill to the restart.
const KILL_AFTER: Duration = Duration::from_secs(10);
const RESTART_AFTER: Duration = Duration::from_secs(5);

/// The printed results: a label and a JSON pointer into the generator's steps.
const RESULTS: [(&str, &str); 16] = [
    ("CPU ms per connect and join", "/0/ramp/server_cpu_seconds_per_thousand"),
    ("bytes per connection", "/0/server/rss_bytes_per_connection"),
    ("steady deliveries/s", "/0/deliveries_per_second"),
    ("steady cores", "/0/server/cores"),
    ("steady p50 ms", "/0/latency/deliver/p50_ms"),
    ("steady p99 ms", "/0/latency/deliver/p99_ms"),
    ("disconnected by the crash", "/1/disconnects"),
    ("recovered", "/1/recovered"),
    ("reconnect p50 ms", "/1/latency/reconnect/p50_ms"),
    ("reconnect p99 ms", "/1/latency/reconnect/p99_ms"),
    ("members that kept their session", "/1/stayed"),
    ("publishes accepted", "/1/accepted"),
    ("publishes refused", "/1/refused"),
    ("publishes unsent or without ack", "/1/unanswered"),
    ("deliveries", "/1/delivered"),
    ("lost", "/1/lost"),
];

/// Options of `cargo xtask trial crowd`.
#[derive(Args)]
pub(crate) struct Options {
    /// Members, in rooms of ten. Each room also has a publisher.
    #[arg(long, default_value_t = 45_000)]
    members: u32,
    /// Messages a second, over all rooms.
    #[arg(long, default_value_t = 500)]
    rate: u32,
    /// Take `starling` and `loadtest` from this folder instead of building them.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
}

/// Runs the trial and prints its results. Returns true if all members recovered and nothing was lost.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let binaries = super::peers::prepare(&[], options.binaries.as_deref())?;
    let folder = run::target().join("crowd");
    run::empty_folder(&folder)?;
    let layout = Layout::new(Program::Starling, SERVERS, &binaries, &folder)?;
    let mut nodes = (0..SERVERS).map(|number| layout.start(number, &[])).collect::<Result<Vec<_>>>()?;
    layout.wait_until_formed()?;
    let report = folder.join("report.json");
    let mut load = generator(options, &binaries);
    for node in &nodes {
        load.args(["--target", &format!("http://{}", node.address())]);
    }
    let mut load = load.arg("--json").arg(&report).spawn().context("cannot start loadtest")?;
    let crashed = wait_for_clients(&layout, options.members).and_then(|()| {
        std::thread::sleep(Duration::from_secs(STEADY_SECONDS) + KILL_AFTER);
        drop(nodes.pop());
        std::thread::sleep(RESTART_AFTER);
        layout.start(SERVERS - 1, &[])
    });
    if crashed.is_err() {
        load.kill()?;
    }
    // The generator's own checks fail on any disconnect, so its report decides instead.
    load.wait()?;
    let _restarted = crashed?;
    let report: Value = serde_json::from_slice(&std::fs::read(report).context("loadtest wrote no report")?)?;
    for (name, pointer) in RESULTS {
        let value = report["steps"].pointer(pointer).and_then(Value::as_f64);
        println!("{name:<32} {}", value.map_or_else(|| "?".to_owned(), |value| format!("{value:>12.2}")));
    }
    println!("at commit {}, {}", run::commit()?, run::machine()?);
    let failures = failures(&report["steps"], options.members);
    failures.iter().for_each(|failure| println!("failed: {failure}"));
    Ok(failures.is_empty())
}

fn generator(options: &Options, binaries: &Path) -> Command {
    let (members, rooms) = (options.members, options.members.div_ceil(ROOM_MEMBERS).to_string());
    let plan = format!("0..{members}@{}s, hold {STEADY_SECONDS}s, hold {CRASH_SECONDS}s", members.div_ceil(ARRIVALS));
    let mut load = run::command(binaries.join("loadtest"));
    load.args(["run", "broadcast", "--plain", "--plan", &plan, "--rooms", &rooms, "--publishers", &rooms]);
    load.args(["--rate", &options.rate.to_string(), "--auth", r#"{"recovery":true}"#]);
    // The kernel's search for a local port takes milliseconds once half of an address's ports are in use.
    load.args(["--source-ips", "127.0.0.2-33"]);
    load
}

/// Waits until the members and publishers are connected.
fn wait_for_clients(layout: &Layout<'_>, members: u32) -> Result<()> {
    let (wanted, begin) = (members + members.div_ceil(ROOM_MEMBERS), clock::now());
    loop {
        let connected =
            layout.admin_ports().map(|port| server::metric(port, "starling_sockets")).sum::<Result<f64>>()?;
        if connected >= f64::from(wanted) {
            return Ok(());
        }
        if begin.elapsed().as_secs() > u64::from(60 + 3 * members / ARRIVALS) {
            bail!("only {connected} of {wanted} clients connected");
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// The expectations that the generator's steps do not meet.
fn failures(steps: &Value, members: u32) -> Vec<String> {
    let members = u64::from(members);
    let mut expected = vec![("/0/disconnects".to_owned(), 0..=0), ("/1/recovered".to_owned(), members / 4..=members)];
    for step in 0..2 {
        let zero = ["lost", "duplicated", "reordered", "away", "epochs_changed"].map(|field| (field, 0..=0));
        let fields = zero.into_iter().chain([("stayed", members..=members), ("delivered", 1..=u64::MAX)]);
        expected.extend(fields.map(|(field, range)| (format!("/{step}/{field}"), range)));
    }
    let failure = |(pointer, range): (String, std::ops::RangeInclusive<u64>)| {
        let value = steps.pointer(&pointer).unwrap_or(&Value::Null);
        let holds = value.as_u64().is_some_and(|value| range.contains(&value));
        (!holds).then(|| format!("steps{pointer} is {value}, expected {range:?}"))
    };
    expected.into_iter().filter_map(failure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_loss_a_new_session_a_missing_step_or_a_crash_that_hit_no_client_fails() {
        let step = json!({ "lost": 0, "duplicated": 0, "reordered": 0, "away": 0, "epochs_changed": 0,
            "disconnects": 0, "stayed": 90, "delivered": 5, "recovered": 30 });
        assert_eq!(failures(&json!([step, step]), 90), [""; 0]);
        assert!(!failures(&json!([step]), 90).is_empty());
        for (field, value) in [("lost", 1), ("stayed", 89), ("recovered", 0)] {
            let mut steps = json!([step, step]);
            steps[1][field] = value.into();
            assert_eq!(failures(&steps, 90).len(), 1, "{field}");
        }
    }
}
