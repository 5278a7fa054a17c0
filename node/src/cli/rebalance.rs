//! `starling rebalance`: moves connections to less loaded nodes, and optionally waits until they have moved.
//!
//! Invariant: if the cluster is already balanced, nothing moves and the command succeeds.

use std::{thread::sleep, time::Duration};

use super::admin_client::{self, AdminError};
use super::{Exit, RebalanceArgs, print_line};
use crate::api::{NodeMoves, RebalanceReport, RebalanceRequest};

/// Interval between progress requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PATH: &str = "/api/rebalance";

pub(super) fn run(arguments: &RebalanceArgs) -> Result<Exit, AdminError> {
    let RebalanceArgs { ask: node, limit, over, dry_run, stop, status, wait } = arguments;
    let over_ms = over.map(|seconds| seconds.saturating_mul(1_000));
    let request = RebalanceRequest { limit: *limit, over_ms, dry_run: *dry_run, stop: *stop };
    let mut response = if *status { admin_client::get(node, PATH) } else { admin_client::post(node, PATH, &request) };
    loop {
        let report: RebalanceReport = response?;
        show(&report, node.json, *dry_run);
        // A busy node may miss one request for its progress. If it has failed, the rebalance ends by itself.
        if !(*wait && report.moving) {
            return Ok(if report.silent.is_empty() { Exit::Ok } else { Exit::Failed });
        }
        sleep(POLL_INTERVAL);
        response = admin_client::get(node, PATH);
    }
}

fn show(report: &RebalanceReport, json: bool, dry_run: bool) {
    if json {
        return print_line(serde_json::to_string(report).unwrap_or_default());
    }
    for NodeMoves { node, connections, limit, told, moving, why } in &report.nodes {
        let doing = match (dry_run, *moving, *limit, why.as_str()) {
            (true, _, 0, _) => "keeps them".to_owned(),
            (true, ..) => format!("would move {limit}"),
            (false, true, 0, _) => "coordinates the rounds".to_owned(),
            (false, true, ..) => format!("moves {limit}, {told} of them disconnected"),
            (false, false, 0, "") => "keeps them".to_owned(),
            (false, false, _, why) => format!("{told} disconnected: {why}"),
        };
        print_line(format_args!("{node}  {connections} connections  {doing}"));
    }
    for node in &report.silent {
        print_line(format_args!("{node}  did not answer"));
    }
    let nothing_to_move = report.nodes.iter().all(|node| node.limit == 0);
    if report.target > 0 && nothing_to_move {
        print_line(format_args!("no node has more than {}, a tenth above the mean: nothing to move", report.target));
    }
}
