//! Sends bad input to a real node process. Each input must get its documented response, the process must stay alive,
//! and a room of well-behaved clients must lose no message meanwhile.
//!
//! The test cases (`Row`) use raw sockets, so that no client library repairs the input. They are independent of each
//! other, and each is followed by a liveness check.

mod canary;
mod configs;
mod engine;
mod http;
mod immunity;
mod leftovers;
mod msgpack;
mod old;
mod packets;
mod permissions;
mod rooms;
mod websocket;

use std::{
    any::Any,
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
    thread,
};

use canary::Canary;
use leftovers::{LeakCheck, PER_IP};

use crate::support::{
    node::{self, Node},
    rejected,
    row::{self, Row},
    wire,
};

/// The number of test cases that run concurrently. Slow cases spend their time waiting for timeouts.
const WORKERS: usize = 4;
const ROWS_MIN: usize = 200;
/// No further cases start after this many failures, because each failure may wait for a timeout.
const FAILURES_MAX: usize = 20;
/// How many times each table of cases is run.
const PASSES: usize = 2;
/// Common settings. The heartbeat is short, so that sessions left behind by a case expire soon, but long enough for a
/// case to finish on a loaded machine.
const SETTINGS: [(&str, &str); 4] =
    [("STARLING_SOCKETIO__PING_INTERVAL", "4s"), ("STARLING_SOCKETIO__PING_TIMEOUT", "6s"), PER_IP, PACKETS];
/// Sets `limits.packets_per_poll` low enough that a body with too many packets is still within `limits.connect_bytes`.
const PACKETS: (&str, &str) = ("STARLING_LIMITS__PACKETS_PER_POLL", "4096");
/// An origin allowlist. Without one, a node that has no configuration file accepts every origin.
const ORIGINS: (&str, &str) = ("STARLING_SERVER__ALLOWED_ORIGINS", "https://chat.example.com");

#[test]
fn bad_input_gets_its_documented_response_and_a_canary_room_loses_nothing() {
    let rows: Vec<Row> = [
        http::rows(),
        engine::rows(),
        websocket::rows(),
        packets::rows(),
        msgpack::rows(),
        rooms::rows(),
        immunity::rows(),
    ]
    .concat();
    assert!(rows.len() >= ROWS_MIN, "{} rows", rows.len());
    let quick = [http::quick(), websocket::frames(), packets::rows(), msgpack::rows()].concat();
    let node = Node::start_with(&[&SETTINGS[..], &[ORIGINS]].concat());
    run_with_canary(&node, &rows, &quick);
    node.stop().unwrap();
}

#[test]
fn forbidden_requests_get_their_documented_code_and_a_canary_room_loses_nothing() {
    let node = Node::start_with_file(permissions::RULES, &SETTINGS);
    run_with_canary(&node, &permissions::rows(), &permissions::quick());
    let counted = ["forbidden", "unauthorized", "not_member", "bad_request"].map(|reason| rejected(&node, reason));
    assert!(counted.iter().all(|count| *count > 0.0), "refusals are counted by their codes: {counted:?}");
    node.stop().unwrap();
}

#[test]
fn bad_input_from_legacy_clients_gets_its_documented_response() {
    let node = Node::start_with(&[ORIGINS, PACKETS, ("STARLING_SOCKETIO__ALLOW_EIO3", "true")]);
    let failures = run_all(&node, &old::rows());
    assert!(failures.is_empty(), "{} rows failed:\n{}", failures.len(), failures.join("\n"));
    node.stop().unwrap();
}

/// Runs all cases repeatedly while well-behaved clients (`Canary`) exchange messages, and checks for leaks. `quick` are
/// the cases that finish immediately.
fn run_with_canary(node: &Node, rows: &[Row], quick: &[Row]) {
    let names: BTreeSet<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(names.len(), rows.len(), "two cases have the same name");
    println!("{} rows", rows.len());
    let mut left = LeakCheck::new(node);
    for _ in 0..PASSES {
        let canary = Canary::start(node.clients);
        let mut failures = run_all(node, rows);
        failures.extend(canary.stop().err().map(|failure| format!("canary: {failure}")));
        assert!(failures.is_empty(), "{} of {} rows failed:\n{}", failures.len(), rows.len(), failures.join("\n"));
        left.check_after_pass();
    }
    left.compare_passes();
    left.repeat(quick);
    left.check_permits().unwrap();
}

/// Runs every case and returns the failures.
fn run_all(node: &Node, rows: &[Row]) -> Vec<String> {
    let left = Mutex::new(rows.iter());
    let failures = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                loop {
                    let next = left.lock().unwrap().next();
                    let Some(row) = next.filter(|_| failures.lock().unwrap().len() < FAILURES_MAX) else { return };
                    // A panic fails only its own case, so that the remaining cases still run.
                    let ran = catch_unwind(AssertUnwindSafe(|| (row.run)(node).and_then(|()| node.check())));
                    if let Err(failure) = ran.unwrap_or_else(|panic| Err(panic_message(panic.as_ref()))) {
                        failures.lock().unwrap().push(format!("{}: {failure}", row.name));
                    }
                }
            });
        }
    });
    failures.into_inner().unwrap()
}

/// The message of a panic payload.
fn panic_message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

#[test]
fn each_configuration_error_prints_one_line_and_exits_with_78() {
    let failures: Vec<String> = configs::bad_configs().iter().filter_map(|config| config.check().err()).collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
