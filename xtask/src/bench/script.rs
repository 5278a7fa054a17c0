//! Measures the scenarios that need stock clients. A Node.js script starts their servers and prints the results as JSON.
//!
//! Invariant: as in the other scenarios, the servers share core 0 and the clients run on core 1, unless they share all.

use super::background::BackgroundLoad;
use super::peers::{Level, Peer, Program, WORKER_PACKAGES, on_core};
use super::suite::{Measurement, SMOKE_DIVISOR, Scenario, Sharing};
use crate::{install, run};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::path::Path;

/// The first word of such a scenario's load. The kind of measurement and the number of clients follow.
pub(super) const SCRIPT: &str = "bench/workers/main.mjs";
/// The script's word for each program that it can start.
const SERVERS: [(Program, &str); 5] = [
    (Program::Application { recover: false }, "redis"),
    (Program::Application { recover: true }, "streams"),
    (Program::Worker(Level::Default), "worker"),
    (Program::Worker(Level::Recover), "recover"),
    (Program::Worker(Level::Resume), "resume"),
];

pub(super) fn measure(scenario: &Scenario, peer: &Peer, binaries: &Path, smoke: bool) -> Result<Measurement> {
    let [script, kind, clients] = *scenario.load else { bail!("{} needs a kind and a size", scenario.name) };
    let clients = clients.parse::<u32>()? / if smoke { SMOKE_DIVISOR } else { 1 };
    install::npm()?;
    if kind == "site" {
        install::programs(&[("nginx", "nginx"), ("wrk", "wrk"), ("openssl", "openssl")])?;
    } else if !peer.program.is_node() {
        install::redis()?;
    }
    let server = SERVERS.iter().find(|(program, _)| *program == peer.program).map(|(_, server)| *server);
    let server = server.with_context(|| format!("{} does not run the application of {}", peer.name, scenario.name))?;
    let background = BackgroundLoad::now()?;
    let mut node = on_core((scenario.sharing != Sharing::Cluster).then_some("1"), "node");
    node.args([script, kind, server, &clients.to_string()]).env(WORKER_PACKAGES, peer.worker_packages());
    node.env("STARLING_BIN", peer.earlier_build.unwrap_or(binaries).join("starling"));
    let results: Value = serde_json::from_str(&run::output(&mut node)?).context("cannot read the script's results")?;
    println!("{results}");
    let value = |pointer: &str| results.pointer(pointer).and_then(Value::as_f64);
    let is_positive = |pointer| value(pointer).is_some_and(|count| count > 0.0);
    // A client that reconnects may drop a request before it writes it, which no server can prevent.
    let has_failed = ["/lostDeliveries", "/lostWritten"].into_iter().any(is_positive)
        || (server == "resume" && ["/lost", "/disconnects"].into_iter().any(is_positive));
    Ok(Measurement {
        generator_late: results["late"] == true,
        violates_guarantee: peer.program.is_node() && has_failed,
        background_cores: background.cores()?,
        ..Measurement::of(scenario, peer, &results)
    })
}
