//! Measures the scenarios whose servers a Node.js script starts. The script prints the results as JSON.
//!
//! Invariant: as in the other scenarios, the servers share core 0 and the clients run on core 1, unless they share all.

use super::background::BackgroundLoad;
use super::peers::{Instances, Level, Peer, Program, WORKER_PACKAGES, on_core};
use super::suite::{Measurement, SMOKE_DIVISOR, Scenario, Sharing};
use crate::{install, run};
use anyhow::{Context, Result};
use serde_json::Value;
use std::path::Path;

/// For each server under test, the command-line argument that makes a benchmark script start it.
const SERVERS: [(Program, &str); 8] = [
    (Program::Service(Instances::Stock), "stock"),
    (Program::Service(Instances::Start), "start"),
    (Program::Service(Instances::StickyStock), "stock"),
    (Program::Service(Instances::StickyCluster), "sticky"),
    (Program::Service(Instances::Cluster), "mesh"),
    (Program::Application { recover: false }, "redis"),
    (Program::Worker(Level::Default), "worker"),
    (Program::Worker(Level::Resume), "resume"),
];

/// Runs the script's measurement `kind` with this many clients.
pub(super) fn measure(
    scenario: &Scenario,
    (kind, clients): (&str, u32),
    peer: &Peer,
    binaries: &Path,
    smoke: bool,
) -> Result<Measurement> {
    let found = SERVERS.into_iter().find(|(program, _)| *program == peer.program);
    let (_, server) = found.with_context(|| format!("no script starts {}", peer.name))?;
    let script = if matches!(peer.program, Program::Service(_)) {
        install::machines()?;
        format!("bench/applications/{}.mjs", kind.replace('-', "_"))
    } else {
        "bench/workers/main.mjs".to_owned()
    };
    let clients = clients / if smoke { SMOKE_DIVISOR } else { 1 };
    let mut node = on_core((scenario.sharing != Sharing::Cluster).then_some("1"), "node");
    node.args([&script, kind, server, &clients.to_string()]).env(WORKER_PACKAGES, peer.worker_packages());
    node.env("STARLING_BIN", peer.earlier_build.unwrap_or(binaries).join("starling"));
    install::npm()?;
    install::redis()?;
    install::programs(&[("nginx", "nginx")])?;
    if kind == "baseline" {
        node.env("LOADTEST_BIN", binaries.join("loadtest"));
        node.args(smoke.then_some("--smoke"));
    } else if kind == "threads" {
        node.env("WORKER_PYTHON", install::worker_python()?);
    } else if kind == "site" {
        install::wrk()?;
        install::openssl()?;
    }
    let background = BackgroundLoad::now()?;
    let results: Value = serde_json::from_str(&run::output(&mut node)?).context("cannot read the script's results")?;
    println!("{results}");
    let is_positive = |field: &str| results[field].as_f64().is_some_and(|count| count > 0.0);
    Ok(Measurement {
        generator_late: results["late"] == true,
        violates_guarantee: server == "resume" && ["lost", "disconnects"].into_iter().any(is_positive),
        background_cores: background.cores()?,
        ..Measurement::of(scenario, peer, &results)
    })
}
