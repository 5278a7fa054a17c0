//! `starling drain`: shuts a node down gracefully, and optionally waits until it has exited.
//!
//! Invariants: a second request changes nothing unless it is more urgent. A node that no longer responds counts as
//! exited.

use std::{thread::sleep, time::Duration};

use super::{DrainArgs, Exit, admin_client, say};
use crate::api::{DrainReport, DrainState};

/// Interval between progress requests.
const LOOK: Duration = Duration::from_secs(1);
/// Consecutive failed requests after which the node counts as exited. It is briefly unresponsive while it flushes its
/// store.
const SILENT_MAX: u32 = 3;

/// Requests the drain and prints its progress.
pub(super) fn run(arguments: &DrainArgs) -> Exit {
    let DrainArgs { ask: node, now, wait } = arguments;
    let order = serde_json::json!({ "now": now });
    let mut report: DrainReport = match admin_client::post(node, "/api/drain", &order) {
        Ok(report) => report,
        Err(error) => return admin_client::complain(node, &error),
    };
    show(&report, node.json);
    let mut silent = 0;
    while *wait && silent < SILENT_MAX {
        sleep(LOOK);
        match admin_client::get(node, "/api/drain") {
            Ok(next) => {
                (report, silent) = (next, 0);
                if report.state == DrainState::Serving {
                    super::complain(
                        "error: another process serves at that address now: the node has ended and was started again",
                    );
                    return Exit::Failed;
                }
                show(&report, node.json);
            }
            Err(_) => silent += 1,
        }
    }
    if *wait && !node.json {
        say("the node has ended");
    }
    Exit::Ok
}

fn show(report: &DrainReport, json: bool) {
    if json {
        return say(serde_json::to_string(report).unwrap_or_default());
    }
    let DrainReport { state, total, remaining, rate, eta_ms, slots } = report;
    let slots = slots.map_or_else(String::new, |slots| format!(", {slots} slots to hand over"));
    let eta = Duration::from_millis(*eta_ms).as_secs();
    say(format_args!(
        "{}: {remaining} of {total} connections left, {rate} a second, about {eta} s to go{slots}",
        state.as_str()
    ));
}
