//! `starling run`: a node in worker mode that also runs the application (`app::supervisor`).
//!
//! Invariant: without a configuration file the node listens on loopback, and writes no file.

use std::{ffi::OsString, net::SocketAddr, path::PathBuf};

use clap::Args;

use super::{ServeArgs, sources};
use crate::config::{Flag, Launch, NodeConfig, Problem, Raw};

/// The defaults without a configuration file. A breakpoint must not end a link, and the application's output comes
/// first.
const DEVELOPMENT: [(&str, &str); 3] =
    [("store.kind", "memory"), ("workers.timeout", "1h"), ("log.filter", "warn,starling::app::supervisor=info")];

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Number of processes of the application.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    workers: u16,
    /// Client port; the admin port is the next one [default: 3000, or as configured].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    /// Clients that reconnect miss no event (the worker option `recover`).
    #[arg(long)]
    recover: bool,
    /// Clients stay connected during a reload (the worker option `resume`).
    #[arg(long)]
    resume: bool,
    /// Configuration file of the node (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The command that starts the application, such as `node server.js`.
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// The configuration of a node that runs the application.
pub(super) fn load(arguments: RunArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let RunArgs { workers: processes, port, recover, resume, config: file, command } = arguments;
    let development = DEVELOPMENT.iter().filter(|_| file.is_none());
    let defaults = development.map(|(path, value)| flag("starling run", path, value)).collect();
    let mut command = command.into_iter();
    let (program, arguments) = (command.next().unwrap_or_default(), command.collect());
    let mut launch = Launch { program, arguments, processes, recover, resume, defaults, adopted: Vec::new() };
    let serve = ServeArgs { config: file, ..ServeArgs::default() };
    let mut sources = sources::gather(&serve);
    sources.flags.push(flag("starling run", "workers.enabled", "true"));
    // The remaining values depend on the configured ones.
    let configured = NodeConfig::load_for(Some(launch.clone()), &sources, overrides)?;
    if configured.upstream.is_none() {
        launch.defaults.push(flag("starling run", "workers.serve_http", "true"));
    }
    if let Some(port) = port {
        let moved = |address: SocketAddr, port| SocketAddr::new(address.ip(), port).to_string();
        sources.flags.push(flag("--port", "server.listen", &moved(configured.server.listen, port)));
        sources.flags.push(flag("--port", "server.admin_listen", &moved(configured.server.admin_listen, port + 1)));
    }
    sources::warn_if_unread(&serve, NodeConfig::load_for(Some(launch), &sources, overrides))
}

fn flag(name: &'static str, path: &'static str, value: &str) -> Flag {
    Flag { name, path, raw: Raw::Word(value.to_owned()) }
}
