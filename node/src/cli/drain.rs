//! `starling drain`: shuts a node down gracefully, and optionally waits until it has exited.
//!
//! Invariants: a second request changes nothing unless it is more urgent. A node that no longer responds counts as
//! exited.

use std::{thread::sleep, time::Duration};

use super::{DrainArgs, Exit, admin_client, print_line};
use crate::api::{DrainReport, DrainState};

/// Interval between progress requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failed requests after which the node counts as exited. It is briefly unresponsive while it flushes its
/// store.
const FAILURES_MAX: u32 = 3;

/// Requests the drain and prints its progress.
pub(super) fn run(arguments: &DrainArgs) -> Exit {
    let DrainArgs { ask: node, now, wait } = arguments;
    let request = serde_json::json!({ "now": now });
    let mut report: DrainReport = match admin_client::post(node, "/api/drain", &request) {
        Ok(report) => report,
        Err(error) => return admin_client::report_error(node, &error),
    };
    show(&report, node.json);
    let mut failures = 0;
    while *wait && failures < FAILURES_MAX {
        sleep(POLL_INTERVAL);
        match admin_client::get(node, "/api/drain") {
            Ok(next) => {
                (report, failures) = (next, 0);
                if report.state == DrainState::Serving {
                    super::print_error(
                        "error: another process serves at that address now: the node has ended and was started again",
                    );
                    return Exit::Failed;
                }
                show(&report, node.json);
            }
            Err(_) => failures += 1,
        }
    }
    if *wait && !node.json {
        print_line("the node has ended");
    }
    Exit::Ok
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
