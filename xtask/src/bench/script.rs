//! Measures the scenarios that need stock clients. A Node.js script starts their servers and prints the results as JSON.
//!
//! Invariant: as in the other scenarios, the servers share core 0 and the clients run on core 1.

use super::background::BackgroundLoad;
use super::peers::{Peer, Program, on_core};
use super::suite::{Measurement, SMOKE_DIVISOR, Scenario};
use crate::{install, run};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::path::Path;

/// The first word of such a scenario's load. The kind of measurement and the number of clients follow.
pub(super) const SCRIPT: &str = "xtask/e2e/workers/bench/main.mjs";

pub(super) fn measure(scenario: &Scenario, peer: &Peer, binaries: &Path, smoke: bool) -> Result<Measurement> {
    let [script, kind, clients] = *scenario.load else { bail!("{} needs a kind and a size", scenario.name) };
    let clients = clients.parse::<u32>()? / if smoke { SMOKE_DIVISOR } else { 1 };
    install::npm()?;
    let server = if let Program::Worker { resume } = peer.program {
        if resume { "resume" } else { "worker" }
    } else {
        install::redis()?;
        "redis"
    };
    let background = BackgroundLoad::now()?;
    let mut node = on_core(Some("1"), "node");
    node.args([script, kind, server, &clients.to_string()]).env("STARLING_BIN", binaries.join("starling"));
    let results: Value = serde_json::from_str(&run::output(&mut node)?).context("cannot read the script's results")?;
    println!("{results}");
    let value = |pointer: &str| results.pointer(pointer).and_then(Value::as_f64);
    let has_failed = ["/disconnects", "/lost"].into_iter().filter_map(value).any(|count| count > 0.0);
    Ok(Measurement {
        generator_late: results["late"] == true,
        violates_guarantee: peer.program.is_node() && has_failed,
        background_cores: background.cores()?,
        ..Measurement::of(scenario, peer, &results)
    })
}
