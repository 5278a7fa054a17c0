//! `cargo xtask COMMAND`: every command that a developer or CI runs on this repository.
//!
//! Invariants: a failing command exits non-zero, and its last lines state what failed and what to do; the product
//! builds and runs without this crate.

mod advisories;
mod apps;
mod archive;
mod autobahn;
mod backend;
mod bench;
mod binaries;
mod chaos;
mod clock;
mod compat;
mod counts;
mod dist;
mod docs;
mod fuzz;
mod idle;
mod image;
mod inject;
mod install;
mod instructions;
mod k8s;
mod kube;
mod local_install;
mod macos;
mod markdown;
mod model;
mod notices;
mod released;
mod reloads;
mod run;
mod scripts;
mod server;
mod sim;
mod soak;
mod steps;
mod stock;
mod store;
mod tidy;
mod trials;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Developer commands of Starling.
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the linters and the quick tests, or with --all every test; the last line counts them.
    Test(steps::Options),
    /// Check the repository conventions.
    Tidy,
    /// Build the manual as a web site with search and diagrams, in target/site.
    Docs(docs::Options),
    /// Check that nothing of the latest release is gone: routes, keys, flags, metrics, chart values, exports, Rust items.
    Compat(compat::Options),
    /// Check the Rust, npm and Python dependencies for security advisories; fails if a database is unavailable.
    Advisories(advisories::Options),
    /// Type-check the `starling` binary for macOS, without building or running it.
    CheckMacos(macos::Options),
    /// Build the container image: target/image.tar, and the folder that the Dockerfile copies.
    Image(image::Options),
    /// Build the files of a release in target/artifacts: archives, image, npm packages, wheels, chart and checksums.
    Dist(dist::Options),
    /// Build and install what `starling run` needs: the server, and the worker package for Node.js.
    Install(local_install::Options),
    /// Reload a chat twenty times under 1,000 clients, in Chromium and behind Caddy; checks that nothing is lost.
    Reloads(reloads::Options),
    /// Run the same applications on a stock server and under `starling run`; fails on an undocumented difference.
    Stock(stock::Options),
    /// Benchmark Starling against other servers; writes docs/benchmarks.md.
    Bench(bench::Options),
    /// Count the instructions of the hot functions; fails if a count is 10 % above its baseline.
    Instructions(instructions::Options),
    /// Time the hot functions in a release build.
    Micro,
    /// Run five nodes and three workers for an hour of random operations; checks that nothing is lost or grows.
    Soak(soak::Options),
    /// Connect 45,000 clients in small rooms to three nodes and kill one; checks that all recover and nothing is lost.
    Crowd(bench::crowd::Options),
    /// Flood one room on three nodes, also over a slow link; checks that nothing is lost and quiet rooms stay
    /// responsive.
    HotRoom,
    /// Run clients of every transport behind load balancers without sticky sessions; checks that nothing is lost.
    AnyNode(scripts::AnyNode),
    /// Check that the default limits admit 2,000 clients from ten addresses behind nginx, including a drain.
    DefaultLimits(scripts::DefaultLimits),
    /// Measure publishes over the HTTP API at rising rates, and the effect of a backend that stalls for 30 seconds.
    Backend(backend::Options),
    /// Kill, suspend, partition and scale real nodes under load, and check what clients saw.
    Chaos(chaos::Options),
    /// Deploy, kill and restart real applications behind a node; none may be worse off than on a stock server.
    #[command(disable_help_flag = true)]
    Apps(apps::Options),
    /// Install, scale, update and disrupt Starling on a real Kubernetes under load, and check what clients saw.
    K8s(Box<k8s::Options>),
    /// Points to `k8s`.
    #[command(hide = true, disable_help_flag = true)]
    Localset {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        ignored: Vec<String>,
    },
    /// Model-check the replication protocol of one slot, and check that every injected bug is found.
    Model(model::Options),
    /// Simulate parts of the cluster in virtual time, with more nodes and faults than real processes allow.
    Sim(sim::Options),
    /// Inject the bugs of node/bugs into a copy of the tree, one at a time; the test that each names must fail.
    Plant(inject::Options),
    /// Kill a node during a burst of publishes and restart it; checks for lost acked messages and for gap reports.
    KillStore(scripts::KillStore),
    /// Test bit flips, truncated and missing files, and full or failing disks; the node must recover and serve no wrong
    /// data.
    DamageStore(scripts::DamageStore),
    /// Write 10 GB into a store in unpaced bursts; checks max_bytes, and reports usable share, open time and memory.
    StoreBurst(store::Burst),
    /// Back up 2 GB from three nodes and restore it to five, under load; checks every message and the memory.
    BackupRestore(scripts::BackupRestore),
    /// Measure the rate and the latency of publishes with and without a sync before the acknowledgement.
    SyncCost,
    /// Measure the server's memory per idle client.
    Idle(idle::Options),
    /// The WebSocket cases of the Autobahn suite against the client port; the last line counts them.
    Autobahn(autobahn::Options),
    /// Join 200 clients during 5,000 publishes a second; each must get history and live messages without a gap or
    /// duplicate.
    Joins(trials::Options),
    /// Measure the effect of 1,000 members that stop reading on the server and on the other members.
    Stalled(trials::Options),
    /// Measure the cost of keeping the sessions of 10,000 disconnected clients for recovery.
    Waiting(trials::Options),
    /// Offer ten times a node's capacity for 20 seconds; measures refusals, memory and recovery time.
    Overload(trials::Options),
    /// Fuzz every decoder of untrusted input, one target after another; fails on a crash.
    Fuzz(fuzz::Options),
}

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Test(options) => steps::test(&options),
        Command::Tidy => tidy::command(),
        Command::Docs(options) => docs::command(&options),
        Command::Compat(options) => compat::command(&options),
        Command::Advisories(options) => advisories::command(&options),
        Command::CheckMacos(options) => macos::command(&options),
        Command::Image(options) => image::command(&options),
        Command::Dist(options) => dist::command(&options),
        Command::Install(options) => local_install::command(&options),
        Command::Reloads(options) => reloads::command(&options),
        Command::Stock(options) => stock::command(&options),
        Command::Bench(options) => bench::command(&options),
        Command::Instructions(options) => instructions::command(&options),
        Command::Micro => instructions::time(),
        Command::Soak(options) => soak::command(&options),
        Command::Crowd(options) => bench::crowd::command(&options),
        Command::HotRoom => scripts::run("tests/limits/hot_room.mjs", &()),
        Command::AnyNode(options) => scripts::run_with_balancers("tests/balancers/any_node.mjs", &options),
        Command::DefaultLimits(options) => scripts::run_with_balancers("tests/limits/default_limits.mjs", &options),
        Command::Backend(options) => backend::command(&options),
        Command::Chaos(options) => chaos::command(&options),
        Command::Apps(options) => apps::command(&options),
        Command::K8s(options) => k8s::command(&options),
        Command::Localset { .. } => Err(anyhow::anyhow!("use `cargo xtask k8s`: see docs/testing/kubernetes.md")),
        Command::Model(options) => model::command(&options),
        Command::Sim(options) => sim::command(&options),
        Command::Plant(options) => inject::command(&options),
        Command::KillStore(options) => scripts::run("tests/store/kill_store.mjs", &options),
        Command::DamageStore(options) => scripts::run("tests/store/damage_store.mjs", &options),
        Command::BackupRestore(options) => scripts::run("tests/history/backup_restore.mjs", &options),
        Command::StoreBurst(options) => store::burst(&options),
        Command::SyncCost => scripts::run("bench/sync_cost.mjs", &()),
        Command::Idle(options) => idle::command(&options),
        Command::Autobahn(options) => autobahn::command(&options),
        Command::Joins(options) => trials::command("joins", &trials::JOINS, &options),
        Command::Stalled(options) => trials::command("stalled", &trials::STALLED, &options),
        Command::Waiting(options) => trials::command("waiting", &trials::WAITING, &options),
        Command::Overload(options) => trials::command("overload", &trials::OVERLOAD, &options),
        Command::Fuzz(options) => fuzz::command(&options),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
