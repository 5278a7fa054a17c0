//! `starling start`: the supervisor of `run`, with defaults that change nothing that the operator has not requested.
//!
//! Invariant: the admin port needs a key, unless the operator has put it on loopback without one.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::Args;

use super::{
    launch::{DRAIN_WINDOW, LaunchArgs, flag, free_addresses},
    sources,
};
use crate::config::{AdapterMode, Code, HeldKey, Keeps, KeyRole, KeyRow, Launch, NodeConfig, Problem};

const COMMAND: &str = "starling start";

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
    let (launch, serve, sources) = arguments.launch.gather(COMMAND);
    let mut launch = Launch { production: true, keeps: Keeps::ALL, adapter: arguments.adapter, ..launch };
    let [client, admin] = free_addresses([0, 0]).map_err(|problem| vec![problem])?;
    launch.defaults.extend([
        flag(COMMAND, "server.listen", &client),
        flag(COMMAND, "server.admin_listen", &admin),
        flag(COMMAND, "drain.window", DRAIN_WINDOW),
        // The application serves its own bundle, and its own parser applies its limits.
        flag(COMMAND, "socketio.serve_client", "false"),
        flag(COMMAND, "limits.header_bytes", "256KiB"),
        flag(COMMAND, "limits.headers", "1000"),
    ]);
    launch.join_instances(&sources, overrides).map_err(|problem| vec![problem])?;
    // The remaining values depend on the configured ones.
    let configured = NodeConfig::load_for(Some(launch.clone()), &sources, overrides)?;
    launch.keep_stored_number(&configured);
    if configured.upstream.is_none() {
        launch.defaults.push(flag(COMMAND, "workers.serve_http", "true"));
    }
    if !has_open_admin_port(&configured) {
        for role in [KeyRole::Admin, KeyRole::Worker] {
            match configured.secret() {
                Some(secret) => launch.keys.extend(secret.keys(role)),
                None => launch.keys.push(generate_key(role)?),
            }
        }
    }
    sources::warn_if_unread(&serve, NodeConfig::load_for(Some(launch), &sources, overrides))
}

fn has_open_admin_port(config: &NodeConfig) -> bool {
    config.is_set_by_operator("server.admin_listen")
        && config.server.admin_listen.ip().is_loopback()
        && KeyRow::of(config).is_empty()
}

fn generate_key(role: KeyRole) -> Result<HeldKey, Vec<Problem>> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| vec![Problem::new(Code::Value, format!("cannot generate a key: {error}"))])?;
    Ok(HeldKey { role, text: URL_SAFE_NO_PAD.encode(random) })
}
