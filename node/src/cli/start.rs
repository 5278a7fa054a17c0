//! `starling start`: the supervisor of `run`, with defaults that change nothing that the operator has not requested.

use clap::Args;

use super::{
    launch::{LaunchArgs, free_addresses},
    sources,
};
use crate::config::{AdapterMode, Launch, NodeConfig, Problem, commands};

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// What becomes of the application's adapter [default: keep if it has one, or else replace].
    #[arg(long, value_name = "MODE")]
    adapter: Option<AdapterMode>,
    #[command(flatten)]
    launch: LaunchArgs,
}

/// The configuration of a node that starts the application.
pub(super) fn load(arguments: StartArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    let (launch, serve, sources) = arguments.launch.gather(commands::START);
    let launch = Launch { adapter: arguments.adapter, ..launch };
    let [client, admin] = free_addresses([0, 0]).map_err(|problem| vec![problem])?;
    sources::warn_if_unread(&serve, commands::load_start(launch, [&client, &admin], &sources, overrides))
}
