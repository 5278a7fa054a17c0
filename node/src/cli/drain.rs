//! `starling drain`: shuts a node down gracefully, and optionally waits until it has exited.
//!
//! Invariants: a second request changes nothing unless it is more urgent. A node that no longer responds counts as
//! exited.

use std::{thread::sleep, time::Duration};

use super::admin_client::{self, AdminError};
use super::{DrainArgs, Exit, fail, print_line};
use crate::api::{DrainReport, DrainState};

/// Interval between progress requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failed requests after which the node counts as exited. It is briefly unresponsive while it flushes its
/// store.
const FAILURES_MAX: u32 = 3;

pub(super) fn run(arguments: &DrainArgs) -> Result<Exit, AdminError> {
    let DrainArgs { ask: node, now, wait } = arguments;
    let report: DrainReport = admin_client::post(node, "/api/drain", &serde_json::json!({ "now": now }))?;
    show(&report, node.json);
    let mut failures = 0;
    while *wait && failures < FAILURES_MAX {
        sleep(POLL_INTERVAL);
        match admin_client::get::<DrainReport>(node, "/api/drain") {
            Ok(report) if report.state == DrainState::Serving => {
                let why = "another process serves at that address now: the node has ended and was started again";
                return Ok(fail(why));
            }
            Ok(report) => {
                failures = 0;
                show(&report, node.json);
            }
            Err(_) => failures += 1,
        }
    }
    if *wait && !node.json {
        print_line("the node has ended");
    }
    Ok(Exit::Ok)
}

fn show(report: &DrainReport, json: bool) {
    if json {
        return print_line(serde_json::to_string(report).unwrap_or_default());
    }
    let DrainReport { state, total, remaining, rate, eta_ms, slots } = report;
    let slots = slots.map_or_else(String::new, |slots| format!(", {slots} slots to hand over"));
    let eta = Duration::from_millis(*eta_ms).as_secs();
    print_line(format_args!(
        "{}: {remaining} of {total} connections left, {rate} a second, about {eta} s to go{slots}",
        state.as_str()
    ));
}
