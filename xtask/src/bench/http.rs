//! Measures a node's HTTP API with wrk. A probe, which does almost nothing, shows the cost of HTTP itself.
//!
//! Invariant: a run in which any request fails is an error.

use super::background::BackgroundLoad;
use super::peers::{self, Peer, on_core};
use super::suite::{Measurement, Scenario};
use super::threads;
use crate::{install, run};
use anyhow::{Context, Result, bail};
use serde_json::json;
use std::path::Path;

/// The first word of such a scenario's load. wrk's options follow.
pub(super) const WRK: &str = "wrk";

/// Makes wrk publish 128 B to 1,000 rooms in turn.
const PUBLISH: &str = r#"
local requests, sent = {}, 0
function init()
  for room = 1, 1000 do
    local body = string.format('{"room":"room-%d","event":"m","args":["%s"]}', room, string.rep("x", 128))
    requests[room] = wrk.format("POST", nil, { ["Content-Type"] = "application/json" }, body)
  end
end
function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end
"#;

pub(super) fn measure(scenario: &Scenario, peer: &Peer, binaries: &Path, smoke: bool) -> Result<Measurement> {
    install::wrk()?;
    let folder = run::target().join("bench");
    run::empty_folder(&folder)?;
    let script = folder.join("publish.lua");
    std::fs::write(&script, PUBLISH)?;
    let background = BackgroundLoad::now()?;
    let node = peers::start(peer, scenario.wire, peer.earlier_build.unwrap_or(binaries), &folder.join("data"))?;
    let admin = node.admin_port.context("the peer has no HTTP API")?;
    let load = |path: &str, script: Option<&Path>| {
        let mut wrk = on_core(Some("1"), WRK);
        wrk.args(&scenario.load[1..]).args(smoke.then_some("--duration=1s"));
        wrk.args(script.into_iter().flat_map(|script| [Path::new("--script"), script]));
        let before = threads::used_ns(&node, None)?;
        let (requests, per_second) = read(&run::output(wrk.arg(format!("http://127.0.0.1:{admin}{path}")))?)?;
        let cpu_us = (threads::used_ns(&node, None)? - before) as f64 / 1e3 / requests;
        anyhow::Ok(json!({ "per_second": per_second, "cpu_us": cpu_us }))
    };
    let results = json!({ "probe": load("/livez", None)?, "publish": load("/api/publish", Some(&script))? });
    drop(node);
    Ok(Measurement { background_cores: background.cores()?, ..Measurement::of(scenario, peer, &results) })
}

/// The number and the rate of the requests in wrk's report.
fn read(report: &str) -> Result<(f64, f64)> {
    if report.contains("Non-2xx") || report.contains("Socket errors") {
        bail!("requests failed:\n{report}");
    }
    let number = |line_with: &str, word: usize| {
        report.lines().find(|line| line.contains(line_with))?.split_whitespace().nth(word)?.parse().ok()
    };
    number(" requests in ", 0).zip(number("Requests/sec:", 1)).with_context(|| format!("wrk printed:\n{report}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_if_no_request_failed() {
        let report = "  5000 requests in 2.00s, 1.20MB read\nRequests/sec:   2499.50\n";
        assert_eq!(read(report).unwrap(), (5000.0, 2499.5));
        assert!(read(&format!("{report}  Non-2xx or 3xx responses: 1\n")).is_err());
        assert!(read("").is_err());
    }
}
