//! The trials that are scripts in `tests`. Each script begins with a description of what it checks.
//!
//! Invariants: a script gets every field of its options as `--NAME=VALUE`; it runs `dist` binaries, because the latency
//! and the capacity of a debug build are not representative.

use crate::{install, run};
use anyhow::Result;
use clap::Args;
use serde::Serialize;
use std::process::Command;

/// Builds the binaries and runs a script. Returns whether it succeeded.
pub(crate) fn run(name: &str, options: &impl Serialize) -> Result<bool> {
    run_prepared(&mut install::release_script(name)?, options)
}

/// Like [`run()`], for a script that needs more than the binaries.
pub(crate) fn run_prepared(script: &mut Command, options: &impl Serialize) -> Result<bool> {
    println!("{}, commit {}", run::machine()?, run::commit()?);
    Ok(run::tee(script.args(arguments(options)?))?.success)
}

/// Like [`run()`], for a script that starts nginx or HAProxy.
pub(crate) fn run_with_balancers(name: &str, options: &impl Serialize) -> Result<bool> {
    install::balancers()?;
    run(name, options)
}

/// Like [`run()`], for a script that starts workers and Redis on test machines.
pub(crate) fn run_on_machines(name: &str, options: &impl Serialize) -> Result<bool> {
    install::machines()?;
    install::redis()?;
    install::worker_js()?;
    let mut script = install::release_script(name)?;
    run_prepared(script.env("WORKER_PYTHON", install::worker_python()?), options)
}

/// `cargo xtask trial routing`
pub(crate) fn routing(options: &Routing) -> Result<bool> {
    install::delay_line()?;
    run_on_machines("bench/routing/main.mjs", options)
}

/// `cargo xtask trial costs`
pub(crate) fn costs(options: &Costs) -> Result<bool> {
    install::programs(&[("nginx", "nginx")])?;
    install::npm_of(&install::tests().join("apps"))?;
    install::npm_of(&install::tests().join("examples"))?;
    run_on_machines("bench/applications/main.mjs", options)
}

/// `cargo xtask trial default-clients`. A binary that `STARLING_BIN` names is used as it is, and none is built.
pub(crate) fn default_clients(options: &DefaultClients) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::machines()?;
    install::balancers()?;
    let mut script = run::command("node");
    script.arg(install::tests().join("instances/default_clients.mjs"));
    if options.parts.contains("chromium") {
        script.env("CHROMIUM", install::chromium()?);
    }
    if options.parts.contains("firefox") {
        install::programs(&[("firefox-esr", "firefox-esr")])?;
    }
    if std::env::var_os("STARLING_BIN").is_none() {
        script.env("STARLING_BIN", run::build_dist()?.join("starling"));
    }
    run_prepared(&mut script, options)
}

fn arguments(options: &impl Serialize) -> Result<Vec<String>> {
    let options = serde_json::to_value(options)?;
    let argument = |(name, value): (&String, &serde_json::Value)| {
        format!("--{}={}", name.replace('_', "-"), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    Ok(options.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()).map(argument).collect())
}

/// Options of `cargo xtask trial any-node`.
#[derive(Args, Serialize)]
pub(crate) struct AnyNode {
    /// Clients: a third each with default settings, WebSocket only and long-polling only.
    #[arg(long, default_value_t = 300)]
    clients: u32,
    /// Duration of the load behind each balancer, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Milliseconds between two messages of a client.
    #[arg(long, default_value_t = 1_000)]
    every: u32,
}

/// Options of `cargo xtask trial default-clients`.
#[derive(Args, Serialize)]
pub(crate) struct DefaultClients {
    /// The parts to run, separated by commas.
    #[arg(long, default_value = "crowd,chromium,firefox")]
    parts: String,
    /// The size of the crowd.
    #[arg(long, default_value_t = 15_000)]
    clients: u32,
    /// Clients of the crowd that arrive in a second.
    #[arg(long, default_value_t = 150)]
    arrivals: u32,
    /// Connects of each browser behind each balancer.
    #[arg(long, default_value_t = 300)]
    connects: u32,
}

/// Options of `cargo xtask trial costs`. Lists are separated by commas.
#[derive(Args, Serialize)]
pub(crate) struct Costs {
    /// The applications for `costs` and `users`.
    #[arg(long, default_value = "nest,flask,express,feathers,boardgame")]
    applications: String,
    /// The tables to measure.
    #[arg(long, default_value = "costs,users,connects,rooms")]
    measure: String,
    /// The deployments to compare; the first is the reference. `stock` runs without Starling, and `again` repeats it to
    /// show the noise. `start` keeps Redis, `cluster` also joins the nodes in a cluster, `mesh` replaces Redis, and
    /// `sticky` is `mesh` with sticky sessions. `--measure connects` also takes `streams` (stock with Redis Streams)
    /// and `recover` (`mesh` with --recover).
    #[arg(long, default_value = "stock,again,start,mesh")]
    sides: String,
    /// The numbers of users for `users`, as rising multiples of ten. By default they rise until every side fails.
    #[arg(long, default_value = "")]
    users: String,
    /// The slices of each side for one figure.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// A factor for the users and the warm-up. A small one only tests the command.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// The absolute path of an earlier `starling` binary, for the sides `before` and `mesh-before`.
    #[arg(long, requires = "before_tree")]
    before: Option<String>,
    /// The absolute path of the checkout with the built worker packages for the binary of --before.
    #[arg(long)]
    before_tree: Option<String>,
}

/// Options of `cargo xtask trial scaling`. Lists are separated by commas.
#[derive(Args, Serialize)]
pub(crate) struct Scaling {
    /// What to measure.
    #[arg(long, default_value = "scale-out,even")]
    parts: String,
    /// The application's languages.
    #[arg(long, default_value = "node,python")]
    languages: String,
    /// The setups that the `scale-out` measurement compares: stock servers, `start` alone, or `start` with those flags.
    #[arg(long, default_value = "stock,start,balance,recover")]
    sides: String,
    /// How many minutes the `even` measurement runs.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
}

/// Options of `cargo xtask trial routing`.
#[derive(Args, Serialize)]
pub(crate) struct Routing {
    /// The application's server.
    #[arg(long, default_value = "node", value_parser = ["node", "asyncio", "flask"])]
    application: String,
    /// The numbers of instances, separated by commas.
    #[arg(long, default_value = "1,3,12")]
    sizes: String,
    /// How often the sides take turns.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// The size of an event's payload.
    #[arg(long, default_value_t = 100)]
    bytes: u32,
    /// The processes of each instance in the measurement at saturation; 0 omits it.
    #[arg(long, default_value_t = 8)]
    workers: u32,
    /// The number of instances that send the events in rotation. With several, the cost includes keeping their events
    /// in causal order.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    senders: u32,
    /// The events in one measurement of one cluster. To detect a small difference, use few events and many --rounds.
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u32).range(1..))]
    events: u32,
    /// Rounds of each fault of one instance; 0 omits them.
    #[arg(long, default_value_t = 3)]
    faults: u32,
    /// Kills of a sender, after which the lost events are counted; 0 omits them.
    #[arg(long, default_value_t = 10)]
    kills: u32,
    /// The absolute path of another `starling` binary. Compares a cluster of each binary over QUIC, instead of QUIC
    /// with TCP links and Redis.
    #[arg(long)]
    against: Option<String>,
}

/// Options of `cargo xtask trial default-limits`.
#[derive(Args, Serialize)]
pub(crate) struct DefaultLimits {
    /// Clients, from ten addresses: a third each with default settings, WebSocket only and long-polling only.
    #[arg(long, default_value_t = 2_000)]
    clients: u32,
    /// Duration of the load in seconds. One of the three nodes drains after a third of that time.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Milliseconds between two messages of a client.
    #[arg(long, default_value_t = 5_000)]
    every: u32,
}

/// Options of `cargo xtask trial memory-cap`.
#[derive(Args, Serialize)]
pub(crate) struct MemoryCap {
    /// The memory of the node and the application together, in MiB.
    #[arg(long, default_value_t = 256)]
    megabytes: u32,
    /// Clients that never read.
    #[arg(long, default_value_t = 1_000)]
    clients: u32,
    /// Connections of a flood.
    #[arg(long, default_value_t = 15_000)]
    connections: u32,
    /// Only scenarios whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask trial storm`.
#[derive(Args, Serialize)]
pub(crate) struct Storm {
    /// Connected users.
    #[arg(long, default_value_t = 2_000)]
    users: u32,
    /// Sign-ins a second that the limited database serves.
    #[arg(long, default_value_t = 500)]
    rate: u32,
    /// Milliseconds that the application takes to start.
    #[arg(long, default_value_t = 2_000)]
    start_ms: u32,
    /// Restarts of each server with each database.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// The processes that run the clients.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    processes: u32,
    /// Only the database whose name contains this, such as `sign-ins`.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask trial features`.
#[derive(Args, Serialize)]
pub(crate) struct Features {
    /// Instances of each service.
    #[arg(long, default_value_t = 3)]
    instances: u32,
    /// Rounds for each row.
    #[arg(long, default_value_t = 9)]
    rounds: u32,
    /// Only the rows whose name contains this, such as `emitter`.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask trial replay`.
#[derive(Args, Serialize)]
pub(crate) struct Replay {
    /// Instances of each service. One stores on disk, and a cluster in memory.
    #[arg(long, default_value_t = 1)]
    instances: u32,
    /// The flag to measure. `retain` is also compared with `replay`.
    #[arg(long, default_value = "replay", value_parser = ["replay", "retain"])]
    flag: String,
    /// Rounds of the comparison of costs, each with new processes.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Slices of ten broadcasts in each measurement.
    #[arg(long, default_value_t = 1_500)]
    slices: u32,
    /// Clients that join at once.
    #[arg(long, default_value_t = 10_000)]
    joins: u32,
    /// The rooms that they join.
    #[arg(long, default_value_t = 100)]
    rooms: u32,
}

/// Options of `cargo xtask trial writers`.
#[derive(Args, Serialize)]
pub(crate) struct Writers {
    /// Kills for each language, each in a new cluster.
    #[arg(long, default_value_t = 6)]
    kills: u32,
    /// Users of the killed instance. Each writes five times a second.
    #[arg(long, default_value_t = 24)]
    users: u32,
    /// Only this language.
    #[arg(long, value_parser = ["node", "python"])]
    language: Option<String>,
    /// All users write at once, and the kill follows the first reply.
    #[arg(long)]
    burst: bool,
}

/// Options of `cargo xtask trial replay-memory`.
#[derive(Args, Serialize)]
pub(crate) struct ReplayMemory {
    /// Instances of the service.
    #[arg(long, default_value_t = 1)]
    instances: u32,
    /// The memory of each node and its application together, in MiB.
    #[arg(long, default_value_t = 256)]
    megabytes: u32,
    /// The application's own cache, in MiB.
    #[arg(long, default_value_t = 60)]
    cache: u32,
    /// Short-lived rooms of the scenario `rooms`.
    #[arg(long, default_value_t = 1_000_000)]
    rooms: u32,
    /// Events to each room of the scenario `rooms`.
    #[arg(long, default_value_t = 3)]
    steps: u32,
    /// Seconds of the scenario `events`.
    #[arg(long, default_value_t = 600)]
    seconds: u32,
    /// Events a second, in both scenarios.
    #[arg(long, default_value_t = 3_000)]
    rate: u32,
    /// Only the scenario with this name.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask trial kill-store`.
#[derive(Args, Serialize)]
pub(crate) struct KillStore {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Make each disk sync take at least this many milliseconds.
    #[arg(long, default_value_t = 0)]
    sync_ms: u32,
}

/// Options of `cargo xtask trial damage-store`.
#[derive(Args, Serialize)]
pub(crate) struct DamageStore {
    /// Only cases whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask trial backup-restore`.
#[derive(Args, Serialize)]
pub(crate) struct BackupRestore {
    /// The size of the history. The trial needs five times as much disk space.
    #[arg(long, default_value_t = 2_000)]
    megabytes: u32,
    /// The size of a message.
    #[arg(long, default_value_t = 20_000)]
    bytes: u32,
    /// The number of rooms.
    #[arg(long, default_value_t = 500)]
    rooms: u32,
}

/// Options of `cargo xtask trial expired-rooms`.
#[derive(Args, Serialize)]
pub(crate) struct ExpiredRooms {
    /// The number of rooms, each with one message.
    #[arg(long, default_value_t = 2_000_000)]
    rooms: u32,
}

/// Options of `cargo xtask trial overhead`.
#[derive(Args, Serialize)]
pub(crate) struct Overhead {
    /// A folder with the earlier `starling`, and its `worker` folder with the npm package built [default: this build,
    /// with the switch of bench/unobserved.patch if that is applied].
    #[arg(long, value_name = "FOLDER", value_parser = |path: &str| std::fs::canonicalize(path))]
    before: Option<std::path::PathBuf>,
    /// Each round starts new processes.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_passed_under_their_flag_names() {
        assert_eq!(arguments(&KillStore { rounds: 2, sync_ms: 5 }).unwrap(), ["--rounds=2", "--sync-ms=5"]);
        assert_eq!(arguments(&DamageStore { only: "a b".to_owned() }).unwrap(), ["--only=a b"]);
        assert!(arguments(&()).unwrap().is_empty());
    }
}
