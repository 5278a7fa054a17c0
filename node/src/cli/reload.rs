//! `starling restart` and `starling reload`: replace the processes of the application, and wait.

use std::{env, thread::sleep, time::Duration};

use clap::Args;
use serde_json::json;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    fail, lingering, print_error, print_line,
};
use crate::{config::Drain, runtime::clock, state::reloads::ReloadReport};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct ReloadArgs {
    /// Give the new processes the environment of this command instead of their present one.
    #[arg(long)]
    update_env: bool,
    /// Deploy even if the new version refuses the returning users, the old one has a second port or a lock, or
    /// memory is short.
    #[arg(long)]
    force: bool,
    /// Stop each old process before its successor starts. `restart` stops all of them first.
    #[arg(long)]
    stop_first: bool,
    /// Seconds that a new process may take to serve [default: twice its last start, and at least 30].
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u16).range(1..=3600))]
    timeout: Option<u16>,
    #[command(flatten)]
    node: AdminArgs,
}

/// The flags that only `reload` has.
#[derive(Debug, Default, Args)]
pub(super) struct LingerArgs {
    /// Let the old processes keep their clients for this long, such as 2h. It needs workers.route_by, which is
    /// an empty list if sockets share no state [default: drain.linger].
    #[arg(long, value_name = "DURATION", value_parser = parse_limit, conflicts_with = "stop_first")]
    linger: Option<u64>,
    /// Stop the lingering processes, and start none.
    #[arg(long, conflicts_with_all = ["linger", "update_env", "force", "stop_first", "timeout"])]
    finish: bool,
}

/// Parses the duration of `--linger` into seconds, rounded up.
fn parse_limit(text: &str) -> Result<u64, &'static str> {
    let limit = humantime::parse_duration(text).ok().filter(|limit| *limit <= Drain::LINGER_MAX);
    let limit = limit.ok_or("needs a duration with a unit, such as 2h, of at most a week")?;
    Ok(limit.as_secs() + u64::from(limit.subsec_nanos() > 0))
}

pub(super) fn run(arguments: ReloadArgs, LingerArgs { linger, finish }: LingerArgs, is_restart: bool) -> Exit {
    let ReloadArgs { update_env, force, stop_first, timeout, node } = arguments;
    if finish {
        return node.exit_code(lingering::finish(&node));
    }
    let variables = update_env.then(|| env::vars_os().collect());
    let reply = match node.find(update_env).and_then(|target| target.send_update(variables)) {
        Ok(reply) => reply,
        Err(error) => return fail(format_args!("{error:#}")),
    };
    let mut request = json!({"stop_first": stop_first || is_restart, "restart": is_restart, "force": force});
    if let Some(seconds) = timeout {
        request["timeout_s"] = json!(seconds);
    }
    if let Some(seconds) = linger {
        request["linger_s"] = json!(seconds);
    }
    if let Some(reply) = reply {
        request["ticket"] = json!(reply.ticket);
        if !reply.removed.is_empty() {
            print_error(format_args!("the new environment lacks {}", reply.removed.join(", ")));
        }
    }
    let begun = admin_client::post(&node, "/api/reload", &request);
    node.exit_code(begun.and_then(|report| follow(&node, report, if is_restart { "restarting" } else { "reloading" })))
}

fn follow(node: &AdminArgs, mut report: ReloadReport, verb: &str) -> Result<Exit, AdminError> {
    let start = clock::now();
    let mut last_progress = start;
    while report.running {
        sleep(POLL_INTERVAL);
        let next = admin_client::get(node, &format!("/api/reload?id={}", report.id))?;
        let (before, now) = (std::mem::replace(&mut report, next), clock::now());
        if node.json {
            continue;
        }
        if report.directory != before.directory {
            print_line(format_args!("{verb} the application in {} ({})", report.directory, node.address()?));
        }
        if report.replaced > before.replaced {
            print_line(format_args!("replaced {} of {} process(es)", report.replaced, report.processes));
        }
        if now >= last_progress + PROGRESS_INTERVAL && !report.progress.is_empty() {
            print_error(format_args!("{} s: {}", (now - start).as_secs(), report.progress));
            last_progress = now;
        }
    }
    while report.summary.is_some_and(|summary| !summary.settled) {
        sleep(POLL_INTERVAL);
        // The result stands even if the node stops now.
        let Ok(next) = admin_client::get(node, &format!("/api/reload?id={}", report.id)) else { break };
        report = next;
    }
    if let Some(summary) = report.summary.filter(|_| !node.json) {
        print_line(summary);
        lingering::print(node);
    }
    if node.json {
        print_line(json!(report));
    } else if !report.output.is_empty() {
        print_error(report.output.trim_end());
    } else if let Some(warning) = &report.warning {
        print_error(format_args!("warning: {warning}"));
    }
    Ok(report.error.map_or(Exit::Ok, fail))
}
