//! `starling start`: a node in worker mode that also runs the application (`app::supervisor`).
//!
//! Invariant: the command's defaults change the application's behaviour only where the operator has requested it.

mod store;
mod stray_value;

use std::{ffi::OsString, path::PathBuf, sync::Arc};

use clap::Args;

use super::{ServeArgs, sources};
use crate::{
    config::{AdapterMode, CheckRun, Code, Flag, Launch, NodeConfig, Problem, Raw, Sources, commands},
    net::reserved_port::ReservedPort,
};

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The port on which the application listens. In a cluster, the node reserves it, so that a process that runs
    /// without Starling cannot pass a health check there.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// What becomes of the application's adapter [default: keep if it has one, or else replace].
    #[arg(long, value_name = "MODE")]
    adapter: Option<AdapterMode>,
    /// The path of a second Socket.IO server whose rooms may exist separately in each process. Repeat it for more
    /// servers.
    #[arg(long, value_name = "PATH")]
    local_server: Vec<String>,
    /// Store the broadcasts of this event, and send the last ones to a client that joins later. Repeat it for more
    /// events [replay.events].
    #[arg(long, value_name = "EVENT")]
    replay: Vec<String>,
    /// Keep the newest broadcast of this event in each room, and send it at every join and reconnect. Repeat it for more
    /// events [replay.retain].
    #[arg(long, value_name = "EVENT")]
    retain: Vec<String>,
    /// Move clients to other instances when packets wait a second, and after a scale-out or a rollout
    /// [cluster.balance = "even"].
    #[arg(long)]
    balance: bool,
    /// Number of processes of the application.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    workers: u16,
    /// Clients that reconnect miss no event (the worker option `recover`).
    #[arg(long)]
    recover: bool,
    /// Clients stay connected during a reload (the worker option `resume`).
    #[arg(long)]
    resume: bool,
    /// Keep each room in one process, by a rule that finds the room's name, such as 'query:game' or
    /// 'event:join[0].game'. Repeat it for more rules [workers.route_by].
    #[arg(long, value_name = "RULE")]
    route_by: Vec<String>,
    /// Let old processes keep their clients for this long after a reload or SIGTERM. It needs workers.route_by,
    /// which is an empty list if sockets share no state [drain.linger].
    #[arg(long, value_name = "DURATION")]
    linger: Option<String>,
    /// Configuration file of the node (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The command that starts the application, such as `node server.js`.
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

impl StartArgs {
    pub(super) fn command(&self) -> &[OsString] {
        &self.command
    }
}

/// The configuration of a node that starts the application.
pub(super) fn load(arguments: StartArgs, check: Option<CheckRun>, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    stray_value::check(&arguments.command).map_err(|problem| vec![problem])?;
    let serve = ServeArgs { config: arguments.config, ..ServeArgs::default() };
    let mut sources = sources::gather(&serve);
    if !arguments.replay.is_empty() {
        sources.flags.push(Flag { name: "--replay", path: "replay.events", raw: Raw::List(arguments.replay) });
    }
    sources.flags.extend(arguments.linger.iter().map(|limit| commands::flag("--linger", "drain.linger", limit)));
    if !arguments.route_by.is_empty() {
        sources.flags.push(Flag { name: "--route-by", path: "workers.route_by", raw: Raw::List(arguments.route_by) });
    }
    if arguments.balance {
        sources.flags.push(commands::flag("--balance", "cluster.balance", "even"));
    }
    if !arguments.retain.is_empty() {
        sources.flags.push(Flag { name: "--retain", path: "replay.retain", raw: Raw::List(arguments.retain) });
    }
    let StartArgs { port, adapter, local_server: local_servers, workers: processes, recover, resume, .. } = arguments;
    let mut command = arguments.command.into_iter();
    let (program, arguments) = (command.next().unwrap_or_default(), command.collect());
    let launch = Launch {
        program,
        arguments,
        processes,
        recover,
        resume,
        adapter,
        local_servers,
        port,
        check,
        ..Launch::default()
    };
    let loaded = load_with_free_ports(launch, &mut sources, overrides).and_then(|config| {
        if config.check_run().is_some() {
            return Ok(config);
        }
        let mut launch = config.launch.clone().unwrap_or_default();
        store::place(&config, &mut launch).map_err(|problem| vec![problem])?;
        launch.keep_stored_number(&NodeConfig::load_for(Some(launch.clone()), &sources, overrides)?);
        NodeConfig::load_for(Some(launch), &sources, overrides)
    });
    sources::warn_if_unread(&serve, loaded)
}

/// The configuration that `starling start` would use without its own flags, such as `--workers`. This creates no files.
pub(super) fn plan(arguments: &ServeArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let (launch, mut sources) = (Launch { processes: 1, ..Launch::default() }, sources::gather(arguments));
    sources::warn_if_unread(arguments, load_with_free_ports(launch, &mut sources, overrides))
}

/// Loads the configuration with two free loopback ports as the defaults of the client port and the admin port.
fn load_with_free_ports(launch: Launch, sources: &mut Sources, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let reserve = || {
        ReservedPort::reserve()
            .map_err(|error| vec![Problem::new(Code::Value, format!("no port on loopback is free: {error}"))])
    };
    let ports = [reserve()?, reserve()?];
    let [client, admin] = ports.each_ref().map(|port| port.address().to_string());
    let launch = Launch { _reserved_ports: Some(Arc::new(ports)), ..launch };
    commands::load_start(launch, [&client, &admin], sources, overrides)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::{net::dual_stack, platform};

    #[test]
    fn the_default_ports_stay_reserved_until_the_node_listens() {
        let launch = Launch { processes: 1, ..Launch::default() };
        let config = load_with_free_ports(launch, &mut Sources::of_text(None), "").unwrap();
        for address in [config.server.listen, config.server.admin_listen] {
            let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            assert_eq!(other.bind(&address.into()).unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
        }
        platform::listen(config.server.listen, 2).unwrap();
        dual_stack::bind(config.server.admin_listen.into()).unwrap();
    }
}
