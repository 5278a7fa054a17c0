//! `starling reload`: replaces the processes of the application that `starling run` has started, and waits.

use std::{thread::sleep, time::Duration};

use clap::Args;
use serde_json::json;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    fail, print_error, print_line,
};
use crate::state::reloads::ReloadReport;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct ReloadArgs {
    /// Stop each old process before its successor starts, for an application that cannot run twice.
    #[arg(long)]
    stop_first: bool,
    /// Seconds that a new process may take to serve.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=3600))]
    timeout: u16,
    #[command(flatten)]
    pub(super) node: AdminArgs,
}

pub(super) fn run(arguments: &ReloadArgs, is_restart: bool) -> Result<Exit, AdminError> {
    let ReloadArgs { stop_first, timeout, node } = arguments;
    let request = json!({"stop_first": *stop_first || is_restart, "timeout_s": timeout});
    let mut report: ReloadReport = admin_client::post(node, "/api/reload", &request)?;
    while report.running {
        sleep(POLL_INTERVAL);
        let before = report.replaced;
        report = admin_client::get(node, &format!("/api/reload?id={}", report.id))?;
        if report.replaced > before && !node.json {
            print_line(format_args!("replaced {} of {} process(es)", report.replaced, report.processes));
        }
    }
    if node.json {
        print_line(json!(report));
    } else if !report.output.is_empty() {
        print_error(report.output.trim_end());
    }
    Ok(report.error.map_or(Exit::Ok, fail))
}
