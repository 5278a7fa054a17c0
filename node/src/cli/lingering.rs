//! Lists the old processes that still serve their clients after a `starling reload`, or stops them with `--finish`.

use std::{thread::sleep, time::Duration};

use serde_json::json;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_line,
};
use crate::api::reload::LingeringWorkers;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn fetch(node: &AdminArgs) -> LingeringWorkers {
    // Treat an error as an empty list, because an instance that got SIGTERM may have exited.
    admin_client::get(node, "/api/lingering").unwrap_or_default()
}

pub(super) fn print(node: &AdminArgs) {
    let mut workers = Vec::from_iter(fetch(node).workers);
    workers.sort_by_key(|(_, report)| report.left_s);
    for (id, report) in workers.iter().filter(|(_, report)| report.left_s > 0) {
        print_line(report.describe(id));
    }
}

/// Stops the old processes that still serve their clients, and waits until they have ended.
pub(super) fn finish(node: &AdminArgs) -> Result<Exit, AdminError> {
    let stopped: LingeringWorkers = admin_client::post(node, "/api/lingering/finish", &json!({}))?;
    while fetch(node).workers.keys().any(|id| stopped.workers.contains_key(id)) {
        sleep(POLL_INTERVAL);
    }
    let clients: u64 = stopped.workers.values().map(|report| report.load.clients).sum();
    match stopped.workers.len() {
        _ if node.json => print_line(json!(stopped)),
        0 => print_line("no process is lingering"),
        count => print_line(format_args!("stopped {count} lingering process(es) with {clients} client(s)")),
    }
    Ok(Exit::Ok)
}
