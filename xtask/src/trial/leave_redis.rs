//! `cargo xtask trial leave-redis`: runs `tests/instances/leave_redis.mjs`, which takes stock instances through
//! the steps of `docs/how-to/move-from-redis.md` under load.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask trial leave-redis`.
#[derive(Args)]
pub(crate) struct Options {
    /// A route through stock, start, cluster, listen, moved-jobs and no-adapter [default: all, each with a rollback].
    #[arg(value_name = "STAGE")]
    stages: Vec<String>,
    /// The language of the application and its job [default: both].
    #[arg(long, value_parser = ["node", "python"])]
    language: Option<String>,
    /// Socket.IO clients, of all transports.
    #[arg(long, default_value_t = 30)]
    clients: u32,
    /// The time between two pages, and between two events of the job, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 50)]
    interval: u32,
}

/// Returns whether no connected client missed or repeated an event, no page failed and each step ended healthy.
pub(crate) fn command(Options { stages, language, clients, interval }: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::machines()?;
    install::balancers()?;
    install::redis()?;
    let mut node = run::command("node");
    node.arg(install::tests().join("instances/leave_redis.mjs")).env("WORKER_PYTHON", install::worker_python()?);
    node.args([format!("--clients={clients}"), format!("--interval={interval}")]);
    node.args(language.iter().map(|language| format!("--language={language}"))).args(stages);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    Ok(run::tee(&mut node)?.success)
}
