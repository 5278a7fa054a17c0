//! `cargo xtask trial idle`: measures the server's memory per idle client.
//!
//! Each run starts a new server and compares its resident memory before and after thousands of WebSocket clients have
//! joined `/` and answered their first heartbeat.
//!
//! Invariants: release build and default configuration; memory is the kernel's `VmRSS`, which includes code pages and
//! the allocator's free lists; a lost client fails the run.

mod clients;

use crate::ports::free_port;
use crate::run;
use crate::server::Server;
use anyhow::{Context, Result, ensure};
use clap::Args;
use clients::Clients;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// The time limit for the first heartbeat. It exceeds the server's ping interval.
const HEARTBEAT_LIMIT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct Options {
    /// Number of clients; each needs a file descriptor here and one in the server.
    #[arg(long, default_value_t = 15_000)]
    connections: u32,
    /// Runs, each with a fresh server.
    #[arg(long, default_value_t = 3)]
    runs: u32,
    /// Measure this server instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
}

/// Builds the server, measures it and prints the results.
pub(crate) fn command(options: &Options) -> Result<bool> {
    ensure!(options.connections > 0 && options.runs > 0, "nothing to measure");
    let binary = match &options.binary {
        Some(binary) => binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?,
        None => run::build_dist()?.join("starling"),
    };
    let mut runs = Vec::new();
    for number in 1..=options.runs {
        let (before, after) = measure(&binary, options.connections)?;
        let each = after.saturating_sub(before) as f64 / f64::from(options.connections);
        println!("run {number}: {before} KiB before, {after} KiB after: {each:.2} KiB each");
        runs.push(each);
    }
    runs.sort_by(f64::total_cmp);
    let (low, high) = (runs[0], runs[runs.len() - 1]);
    println!(
        "\n{:.2} KiB per idle connection ({low:.2}–{high:.2}, {} runs of {} WebSocket clients in `/`)",
        runs[runs.len() / 2],
        options.runs,
        options.connections,
    );
    println!("at commit {}, {}", run::commit()?, run::machine()?);
    println!("cargo xtask trial idle --connections {} --runs {}", options.connections, options.runs);
    Ok(true)
}

/// The resident memory of a new server before and after the clients have joined, in KiB.
fn measure(binary: &Path, connections: u32) -> Result<(u64, u64)> {
    let data = run::target().join("idle-data");
    if data.exists() {
        std::fs::remove_dir_all(&data)?;
    }
    let (server, address) = start(binary, &data)?;
    let before = resident_kib(&server)?;
    let mut clients = Clients::open(address, connections)?;
    clients.answer_one_heartbeat(HEARTBEAT_LIMIT)?;
    let after = resident_kib(&server)?;
    drop(clients);
    drop(server);
    std::fs::remove_dir_all(&data)?;
    Ok((before, after))
}

/// Starts a node with the default configuration on free ports. Returns it with its client address.
fn start(binary: &Path, data: &Path) -> Result<(Server, SocketAddr)> {
    let [port, admin, mesh] = [free_port()?, free_port()?, free_port()?];
    let mut command = run::command(binary);
    command.args(["serve", "--node", "idle-0", "--data-dir"]).arg(data).stderr(Stdio::null());
    for (flag, port) in [("--listen", port), ("--admin-listen", admin), ("--mesh-listen", mesh)] {
        command.args([flag, &format!("127.0.0.1:{port}")]);
    }
    Ok((Server::start(&mut command, port)?, (Ipv4Addr::LOCALHOST, port).into()))
}

/// The resident memory of the server process, in KiB.
fn resident_kib(server: &Server) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).context("the server has exited")?;
    resident(&status).context("the process status has no VmRSS line")
}

fn resident(status: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_parsed_from_the_process_status() {
        assert_eq!(resident("VmHWM:\t  20 kB\nVmRSS:\t   12345 kB\nRssAnon:\t 1 kB\n"), Some(12_345));
        assert_eq!(resident("Name:\tx\n"), None);
    }
}
