//! Shared helpers for tests against a real node process: starting the process, raw clients, and reading its metrics.

pub(crate) mod node;
#[path = "../../../../chaos/src/ports.rs"]
mod ports;
pub(crate) mod row;
pub(crate) mod wire;

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use node::Node;

/// The current value of a metric, given as `name` or `name{label="value"}`.
pub(crate) fn metric(node: &Node, name: &str) -> f64 {
    let answer = wire::fetch(node.admin, "/metrics").expect("no metrics");
    let line = answer.body.lines().find(|line| line.split(' ').next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()).and_then(|value| value.parse().ok()).expect(name)
}

/// The number of refusals with this reason.
pub(crate) fn rejected(node: &Node, reason: &str) -> f64 {
    metric(node, &format!("starling_rejected_total{{reason=\"{reason}\"}}"))
}

/// The number of file descriptors that the node has open.
pub(crate) fn descriptors(node: &Node) -> f64 {
    metric(node, "process_open_fds")
}

/// Polls until the condition holds, and panics after 20 seconds.
pub(crate) fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..400 {
        if holds() {
            return;
        }
        sleep(Duration::from_millis(50));
    }
    panic!("waited 20 s for {what}");
}

/// Checks the condition after each `interval`, and returns whether it held within `timeout`.
pub(crate) fn holds_within(timeout: Duration, interval: Duration, mut holds: impl FnMut() -> bool) -> bool {
    (0..timeout.as_millis() / interval.as_millis()).any(|_| {
        sleep(interval);
        holds()
    })
}

/// Runs `work` and measures its duration.
#[expect(clippy::disallowed_methods, reason = "tests measure delays")]
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    (work(), start.elapsed())
}
