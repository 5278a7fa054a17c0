//! The defaults that `starling start` gives to configuration keys.
//!
//! Invariants:
//! - Without a configuration file, the node writes no file unless it has a data directory or history.
//! - The admin port needs an API key, unless `admin.open` is set, the port is on loopback, and no key is configured.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::{CheckRun, Code, Flag, HeldKey, Launch, NodeConfig, Problem, Raw, Role, Sources};

pub(crate) const START: &str = "starling start";
/// Without a configuration file, the application's output comes first.
const QUIET_LOG: &str = "warn,starling::app::supervisor=info";
/// The log filter of `starling check`. It hides the drain's warnings, because a check ends while browser tabs are still
/// connected, and a warning about them would look like a fault.
const CHECK_LOG: &str = "warn,starling::app::drain=error";
/// The default `drain.window` of `starling start`. It is short, so that even a cluster member has shut down when
/// `docker stop` kills it after ten seconds.
const DRAIN_WINDOW: &str = "2s";
/// The most shards by default, unless the application has more processes. A pod without a CPU limit sees every core of
/// its machine, and even a shard without clients has work after each change of the cluster.
const SHARDS_MAX: usize = 8;

/// Loads the configuration of `starling start`, and adds `workers.enabled` to the flags in `sources`. `client` and
/// `admin` are free loopback addresses, the defaults for those two ports.
pub(crate) fn load_start(
    mut launch: Launch,
    [client, admin]: [&str; 2],
    sources: &mut Sources,
    overrides: &str,
) -> Result<NodeConfig, Vec<Problem>> {
    sources.flags.push(flag(START, "workers.enabled", "true"));
    if launch.check.is_some() {
        sources.environment.retain(|(name, _)| !CheckRun::ignores_variable(name));
        launch.defaults.extend([flag(START, "log.filter", CHECK_LOG), flag(START, "store.kind", "memory")]);
    } else if sources.file.is_none() {
        launch.defaults.push(flag(START, "log.filter", QUIET_LOG));
        if sources.variable("STARLING_STORE__DIR").is_none() {
            launch.defaults.push(flag(START, "store.kind", "memory"));
        }
    }
    launch.defaults.extend([
        flag(START, "server.listen", client),
        flag(START, "server.admin_listen", admin),
        flag(START, "drain.window", DRAIN_WINDOW),
        flag(START, "cluster.balance", "backlog"),
        // The application serves its own bundle, and its own parser applies its limits.
        flag(START, "socketio.serve_client", "false"),
        flag(START, "limits.header_bytes", "256KiB"),
        flag(START, "limits.headers", "1000"),
    ]);
    let shards_max = SHARDS_MAX.max(launch.processes.into());
    if sources.facts.cores.min(64) > shards_max {
        launch.defaults.push(flag(START, "server.shards", &shards_max.to_string()));
    }
    launch.join_instances(sources, overrides).map_err(|problem| vec![problem])?;
    // The remaining values depend on the configured ones.
    let configured = NodeConfig::load_for(Some(launch.clone()), sources, overrides)?;
    launch.keep_stored_number(&configured);
    if configured.server.upstream.is_none() {
        launch.defaults.push(flag(START, "workers.serve_http", "true"));
    }
    if !has_open_admin_port(&configured) {
        for role in [Role::Admin, Role::Worker] {
            match configured.secret() {
                Some(secret) => launch.keys.extend(secret.keys(role)),
                None => launch.keys.push(generate_key(role)?),
            }
        }
    }
    NodeConfig::load_for(Some(launch), sources, overrides)
}

pub(crate) fn flag(name: &'static str, path: &'static str, value: &str) -> Flag {
    Flag { name, path, raw: Raw::Word(value.to_owned()) }
}

fn has_open_admin_port(config: &NodeConfig) -> bool {
    config.admin.open && config.server.admin_listen.ip().is_loopback() && config.admin.keys.is_empty()
}

fn generate_key(role: Role) -> Result<HeldKey, Vec<Problem>> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| vec![Problem::new(Code::Value, format!("cannot generate a key: {error}"))])?;
    Ok(HeldKey { role, text: URL_SAFE_NO_PAD.encode(random) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_machine_gets_eight_shards_unless_the_processes_or_a_setting_need_more() {
        let shards = |cores, processes, file| {
            let (launch, mut sources) = (Launch { processes, ..Launch::default() }, Sources::of_text(file));
            sources.facts.cores = cores;
            load_start(launch, ["127.0.0.1:1", "127.0.0.1:2"], &mut sources, "").unwrap().server.shards
        };
        assert_eq!(
            [shards(4, 1, None), shards(32, 1, None), shards(32, 12, None), shards(96, 80, None)],
            [4, 8, 12, 64]
        );
        assert_eq!(shards(32, 1, Some("server.shards = 32")), 32);
    }
}
