//! `cargo xtask trial NAME`: the checks that take too long, or need too quiet a machine, for `cargo xtask test`.

mod autobahn;
mod backend;
mod idle;
mod instances;
mod journeys;
mod leave_redis;
mod load;
mod programs;
mod reloads;
mod scripts;
mod sequences;
mod soak;
mod stock;
mod store;

use crate::{apps, bench, install};
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand)]
pub(crate) enum Trial {
    /// Reload a chat twenty times under 1,000 clients, in Chromium and behind Caddy; checks that nothing is lost.
    Reloads(reloads::Options),
    /// Run the same applications on a stock server and under `start`; fails on an undocumented difference.
    Stock(stock::Options),
    /// Run generated programs on stock servers with Redis, with Redis kept and on the mesh; fails on any difference.
    Programs(programs::Options),
    /// Send generated orders of requests and packets to a stock server and a node, which must accept the same ones.
    Sequences(sequences::Options),
    /// Deploy, kill and restart real applications behind a node; none may be worse off than on a stock server.
    #[command(disable_help_flag = true)]
    Apps(apps::Options),
    /// Run the `loadtest` journey of each application and example; no step may fail, and no probe may be lost.
    Journeys,
    /// Scale and replace the instances of `starling start`, and rotate their secret; checks that nothing is lost.
    Instances(instances::Options),
    /// Connect a crowd and real browsers with their default transports, without sticky sessions; few may be relayed.
    DefaultClients(scripts::DefaultClients),
    /// Take three stock instances and a job from Redis to a cluster by rolling deploys; checks that nothing is lost.
    LeaveRedis(leave_redis::Options),
    /// Run five nodes and three workers for an hour of random operations; checks that nothing is lost or grows.
    Soak(soak::Options),
    /// Connect 45,000 clients in small rooms to three nodes and kill one; checks that all recover and nothing is lost.
    Crowd(bench::crowd::Options),
    /// Join 200 clients during 5,000 publishes a second; each must get history and live messages without a gap or
    /// duplicate.
    Joins(load::Options),
    /// Measure the cost of keeping the sessions of 10,000 disconnected clients for recovery.
    Waiting(load::Options),
    /// Kill an instance whose users write, in Node.js and Python; 95 % of them must recover.
    Writers(scripts::Writers),
    /// Measure the effect of 1,000 members that stop reading on the server and on the other members.
    Stalled(load::Options),
    /// Offer ten times a node's capacity for 20 seconds; measures refusals, memory and recovery time.
    Overload(load::Options),
    /// Flood one room on three nodes, also over a slow link; checks that nothing is lost and quiet rooms stay
    /// responsive.
    HotRoom,
    /// Check that the default limits admit 2,000 clients from ten addresses behind nginx, including a drain.
    DefaultLimits(scripts::DefaultLimits),
    /// Run `starling start` in a small cgroup; clients that never read, and floods, must leave the others served.
    MemoryCap(scripts::MemoryCap),
    /// Restart an application with a database under 2,000 users; measures refusals and time beside a stock server.
    Storm(scripts::Storm),
    /// Overload three replicas and add three; measures the time until acks recover beside stock servers with Redis.
    Scaling(scripts::Scaling),
    /// Measure what a broadcast costs on 1, 3 and 12 instances: over QUIC, over TCP links, and on stock with Redis.
    Routing(scripts::Routing),
    /// Measure what a second process gives a game in memory, and what its rules, moves and keys cost.
    Games,
    /// Measure real applications and connects under `starling start`, beside stock servers.
    Costs(scripts::Costs),
    /// Measure an awaited join, the Python emitter and a read of history, beside stock servers with Redis.
    Features(scripts::Features),
    /// Measure the server's memory per idle client.
    Idle(idle::Options),
    /// Measure publishes over the HTTP API at rising rates, and the effect of a backend that stalls for 30 seconds.
    Backend(backend::Options),
    /// Run clients of every transport behind load balancers without sticky sessions; checks that nothing is lost.
    AnyNode(scripts::AnyNode),
    /// The WebSocket cases of the Autobahn suite against the client port; the last line counts them.
    Autobahn(autobahn::Options),
    /// Kill a node during a burst of publishes and restart it; checks for lost acked messages and for gap reports.
    KillStore(scripts::KillStore),
    /// Test bit flips, truncated and missing files, and full or failing disks; the node must recover and serve no wrong
    /// data.
    DamageStore(scripts::DamageStore),
    /// Write 10 GB into a store in unpaced bursts; checks max_bytes, and reports usable share, open time and memory.
    StoreBurst(store::Burst),
    /// Back up 2 GB from three nodes and restore it to five, under load; checks every message and the memory.
    BackupRestore(scripts::BackupRestore),
    /// Publish to two million rooms on three nodes; checks that the memory returns when their messages have expired.
    ExpiredRooms(scripts::ExpiredRooms),
    /// Measure the rate and the latency of publishes with and without a sync before the acknowledgement.
    SyncCost,
    /// Measure what `--replay` or `--retain` costs, and check that 10,000 joins with 100 old events each lose nothing.
    Replay(scripts::Replay),
    /// Send a million rooms, and ten minutes of events, to `--replay` in small cgroups; nothing may be killed.
    ReplayMemory(scripts::ReplayMemory),
    /// Measure small differences in CPU time and memory between this build and a baseline, with a Node.js worker.
    Overhead(scripts::Overhead),
}

/// Runs a trial, and returns whether it passed.
pub(crate) fn command(trial: &Trial) -> Result<bool> {
    match trial {
        Trial::Reloads(options) => reloads::command(options),
        Trial::Stock(options) => stock::command(options),
        Trial::Programs(options) => programs::command(options),
        Trial::Sequences(options) => sequences::command(options),
        Trial::Apps(options) => apps::command(options),
        Trial::Journeys => journeys::command(),
        Trial::Instances(options) => instances::command(options),
        Trial::DefaultClients(options) => scripts::default_clients(options),
        Trial::LeaveRedis(options) => leave_redis::command(options),
        Trial::Soak(options) => soak::command(options),
        Trial::Crowd(options) => bench::crowd::command(options),
        Trial::Joins(options) => load::command("joins", &load::JOINS, options),
        Trial::Waiting(options) => load::command("waiting", &load::WAITING, options),
        Trial::Writers(options) => scripts::run_on_machines("tests/workers/cluster/writers_trial.mjs", options),
        Trial::Stalled(options) => load::command("stalled", &load::STALLED, options),
        Trial::Overload(options) => load::command("overload", &load::OVERLOAD, options),
        Trial::HotRoom => scripts::run("tests/limits/hot_room.mjs", &()),
        Trial::DefaultLimits(options) => scripts::run_with_balancers("tests/limits/default_limits.mjs", options),
        Trial::MemoryCap(options) => {
            install::machines()?;
            install::worker_js()?;
            scripts::run("tests/workers/traffic/memory_cap.mjs", options)
        }
        Trial::Replay(options) => {
            install::machines()?;
            install::worker_js()?;
            scripts::run("bench/replay.mjs", options)
        }
        Trial::ReplayMemory(options) => {
            install::machines()?;
            install::worker_js()?;
            scripts::run("tests/workers/replay/memory.mjs", options)
        }
        Trial::Storm(options) => install::worker_js().and_then(|_| scripts::run("bench/storm.mjs", options)),
        Trial::Games => install::worker_js().and_then(|_| scripts::run("bench/games.mjs", &())),
        Trial::Routing(options) => scripts::routing(options),
        Trial::Scaling(options) => {
            install::balancers().and_then(|_| scripts::run_on_machines("bench/scaling.mjs", options))
        }
        Trial::Costs(options) => scripts::costs(options),
        Trial::Features(options) => scripts::run_on_machines("bench/features/main.mjs", options),
        Trial::Idle(options) => idle::command(options),
        Trial::Backend(options) => backend::command(options),
        Trial::AnyNode(options) => scripts::run_with_balancers("tests/balancers/any_node.mjs", options),
        Trial::Autobahn(options) => autobahn::command(options),
        Trial::KillStore(options) => scripts::run("tests/store/kill_store.mjs", options),
        Trial::DamageStore(options) => scripts::run("tests/store/damage_store.mjs", options),
        Trial::StoreBurst(options) => store::burst(options),
        Trial::BackupRestore(options) => scripts::run("tests/history/backup_restore.mjs", options),
        Trial::ExpiredRooms(options) => scripts::run("tests/history/expired_rooms.mjs", options),
        Trial::Overhead(options) => install::worker_js().and_then(|_| scripts::run("bench/overhead.mjs", options)),
        Trial::SyncCost => scripts::run("bench/sync_cost.mjs", &()),
    }
}
