//! `starling run`: a node in worker mode that also runs the application (`app::supervisor`).
//!
//! Invariant: without a configuration file the admin port is on loopback. So is the client port, unless `--production`
//! is given.

use std::{env, net::SocketAddr, num::NonZeroU16};

use clap::Args;

use super::{
    launch::{LaunchArgs, free_addresses},
    sources,
};
use crate::config::{
    Code, Flag, NodeConfig, Problem,
    commands::{DRAIN_WINDOW, RUN, flag},
};

const PRODUCTION: &str = "--production";

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Listen on all interfaces, on the port in PORT, with the limits and timeouts for production.
    #[arg(long)]
    production: bool,
    /// Client port; the admin port is the next one [default: 3000, or as configured].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    #[command(flatten)]
    launch: LaunchArgs,
}

/// The configuration of a node that runs the application.
pub(super) fn load(arguments: RunArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let RunArgs { production, port, launch } = arguments;
    let (mut launch, serve, mut sources) = launch.gather(RUN);
    launch.production = production;
    if serve.config.is_none() && !production {
        // A breakpoint must not end a link.
        launch.defaults.push(flag(RUN, "workers.timeout", "1h"));
    }
    let variable = env::var("PORT").ok().filter(|value| !value.is_empty());
    if production {
        launch.defaults.extend(production_defaults(port, variable.as_deref()).map_err(|problem| vec![problem])?);
    }
    // The remaining values depend on the configured ones.
    let configured = NodeConfig::load_for(Some(launch.clone()), &sources, overrides)?;
    if configured.server.upstream.is_none() {
        launch.defaults.push(flag(RUN, "workers.serve_http", "true"));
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
    let [admin] = free_addresses([port.wrapping_add(1)])?;
    Ok([
        flag(PRODUCTION, "server.listen", &format!("[::]:{port}")),
        flag(PRODUCTION, "server.admin_listen", &admin),
        flag(PRODUCTION, "drain.window", DRAIN_WINDOW),
    ])
}
