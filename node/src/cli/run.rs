//! `starling run`: a node in worker mode that also runs the application (`app::supervisor`).
//!
//! Invariants: without a configuration file the node writes no file unless it is given a data directory, and its admin
//! port is on loopback. So is its client port, unless `--production` is given.

use std::{
    env,
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    num::NonZeroU16,
    path::PathBuf,
};

use clap::Args;

use super::{ServeArgs, sources};
use crate::config::{Code, Flag, Launch, NodeConfig, Problem, Raw};

const COMMAND: &str = "starling run";
const PRODUCTION: &str = "--production";
/// Without a configuration file, the application's output comes first.
const QUIET_LOG: &str = "warn,starling::app::supervisor=info";

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Listen on all interfaces, on the port in PORT, with the limits and timeouts for production.
    #[arg(long)]
    production: bool,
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
    let RunArgs { production, workers: processes, port, recover, resume, config: file, command } = arguments;
    let mut command = command.into_iter();
    let (program, arguments) = (command.next().unwrap_or_default(), command.collect());
    let mut launch = Launch { program, arguments, processes, recover, resume, production, ..Launch::default() };
    let serve = ServeArgs { config: file, ..ServeArgs::default() };
    let mut sources = sources::gather(&serve);
    sources.flags.push(flag(COMMAND, "workers.enabled", "true"));
    if serve.config.is_none() {
        launch.defaults.push(flag(COMMAND, "log.filter", QUIET_LOG));
        if !sources.environment.iter().any(|(name, value)| name == "STARLING_STORE__DIR" && !value.is_empty()) {
            launch.defaults.push(flag(COMMAND, "store.kind", "memory"));
        }
        if !production {
            // A breakpoint must not end a link.
            launch.defaults.push(flag(COMMAND, "workers.timeout", "1h"));
        }
    }
    let variable = env::var("PORT").ok().filter(|value| !value.is_empty());
    if production {
        launch.defaults.extend(production_defaults(port, variable.as_deref()).map_err(|problem| vec![problem])?);
    }
    // The remaining values depend on the configured ones.
    let configured = NodeConfig::load_for(Some(launch.clone()), &sources, overrides)?;
    if configured.upstream.is_none() {
        launch.defaults.push(flag(COMMAND, "workers.serve_http", "true"));
    }
    if let Some(port) = port {
        let moved = |address: SocketAddr, port| SocketAddr::new(address.ip(), port).to_string();
        sources.flags.push(flag("--port", "server.listen", &moved(configured.server.listen, port)));
        sources.flags.push(flag("--port", "server.admin_listen", &moved(configured.server.admin_listen, port + 1)));
    }
    let mut config = sources::warn_if_unread(&serve, NodeConfig::load_for(Some(launch), &sources, overrides))?;
    if variable.is_some() && (config.development || !config.origins.contains_key("server.listen")) {
        let message = format!("the variable PORT is ignored, and the node listens on {}", config.server.listen);
        let hint = "add --production to listen on PORT and on all interfaces";
        config.warnings.push(Problem::new(Code::Ignored, message).hint(hint));
    }
    Ok(config)
}

/// `variable` is the value of `PORT`.
fn production_defaults(port: Option<u16>, variable: Option<&str>) -> Result<[Flag; 3], Problem> {
    let invalid = |_| Problem::new(Code::Value, "the variable PORT is not a port number");
    let assigned = variable
        .filter(|_| port.is_none())
        .map(|value| value.trim().parse::<NonZeroU16>())
        .transpose()
        .map_err(invalid)?;
    let port = port.or(assigned.map(u16::from)).unwrap_or(3000);
    // A platform assigns only one port, so the next one may belong to another service.
    let free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).and_then(|it| it.local_addr());
    let admin = free(port.wrapping_add(1)).or_else(|_| free(0));
    let admin = admin.map_err(|error| Problem::new(Code::Value, format!("no admin port is free: {error}")))?;
    Ok([
        flag(PRODUCTION, "server.listen", &format!("[::]:{port}")),
        flag(PRODUCTION, "server.admin_listen", &admin.to_string()),
        // The stop of a cluster's member must also fit the ten seconds that Docker allows.
        flag(PRODUCTION, "drain.window", "2s"),
    ])
}

fn flag(name: &'static str, path: &'static str, value: &str) -> Flag {
    Flag { name, path, raw: Raw::Word(value.to_owned()) }
}
