//! `starling start`: the supervisor of `run`, with defaults that change nothing that the operator has not requested.

use clap::Args;

use super::{
    ServeArgs,
    launch::{LaunchArgs, free_addresses},
    sources,
};
use crate::{
    app::place_store,
    config::{AdapterMode, Flag, Launch, NodeConfig, Problem, Raw, commands},
};

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The port on which the application listens. In a cluster, only a worker then passes a probe there.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// What becomes of the application's adapter [default: keep if it has one, or else replace].
    #[arg(long, value_name = "MODE")]
    adapter: Option<AdapterMode>,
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
    #[command(flatten)]
    launch: LaunchArgs,
}

/// The configuration of a node that starts the application.
pub(super) fn load(arguments: StartArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let (launch, serve, mut sources) = arguments.launch.gather(commands::START);
    if !arguments.replay.is_empty() {
        sources.flags.push(Flag { name: "--replay", path: "replay.events", raw: Raw::List(arguments.replay) });
    }
    if arguments.balance {
        sources.flags.push(commands::flag("--balance", "cluster.balance", "even"));
    }
    if !arguments.retain.is_empty() {
        sources.flags.push(Flag { name: "--retain", path: "replay.retain", raw: Raw::List(arguments.retain) });
    }
    let launch = Launch { adapter: arguments.adapter, port: arguments.port, ..launch };
    let [client, admin] = free_addresses([0, 0]).map_err(|problem| vec![problem])?;
    let loaded = commands::load_start(launch, [&client, &admin], &sources, overrides).and_then(|config| {
        place_store(&config).map_or(Ok(config), |launch| NodeConfig::load_for(Some(launch), &sources, overrides))
    });
    sources::warn_if_unread(&serve, loaded)
}

/// The configuration that `starling start` would have without flags of its own. It creates nothing.
pub(super) fn plan(arguments: &ServeArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let (mut launch, mut sources) = (Launch { processes: 1, ..Launch::default() }, sources::gather(arguments));
    commands::add_shared_defaults(commands::START, &mut launch, &mut sources);
    let [client, admin] = free_addresses([0, 0]).map_err(|problem| vec![problem])?;
    sources::warn_if_unread(arguments, commands::load_start(launch, [&client, &admin], &sources, overrides))
}
