//! Collects the configuration sources: the named file, the environment, the flags and host properties.
//!
//! Invariants: only this module reads the variables of configuration keys. A variable that is not UTF-8 is converted lossily instead of
//! being dropped.

use std::path::Path;

use super::ServeArgs;
use crate::{
    config::{Code, File, Flag, HostInfo, NodeConfig, Problem, Raw, Sources},
    platform,
};

/// The file that users expect to be read without `--config`.
const CUSTOMARY_FILE: &str = "./starling.toml";

/// Loads the configuration that the arguments describe, with a warning if `./starling.toml` exists but was not named.
pub(super) fn load(arguments: &ServeArgs, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
    warn_if_unread(arguments, NodeConfig::load(&gather(arguments), overrides))
}

/// Adds that warning to a result.
pub(super) fn warn_if_unread(
    arguments: &ServeArgs,
    mut loaded: Result<NodeConfig, Vec<Problem>>,
) -> Result<NodeConfig, Vec<Problem>> {
    if arguments.config.is_none() && Path::new(CUSTOMARY_FILE).is_file() {
        let warning = Problem::new(Code::Ignored, format!("{CUSTOMARY_FILE} was not read: none of its settings apply"));
        let problems = match &mut loaded {
            Ok(loaded) => &mut loaded.warnings,
            Err(problems) => problems,
        };
        problems.insert(0, warning.hint("add --config starling.toml"));
    }
    loaded
}

/// Gathers all sources, without parsing them.
pub(super) fn gather(arguments: &ServeArgs) -> Sources {
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Sources {
        file: arguments.config.as_ref().map(|path| File::read(path.display().to_string())),
        environment: environment(),
        flags: flags(arguments),
        facts: HostInfo { host_name, cores: platform::cores() },
    }
}

fn environment() -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .filter(|(name, _)| name.to_ascii_uppercase().starts_with("STARLING_"))
        .collect();
    variables.sort();
    variables
}

/// The flags that were given, each with the key that it sets.
pub(super) fn flags(arguments: &ServeArgs) -> Vec<Flag> {
    let single = [
        ("--listen", "server.listen", &arguments.listen),
        ("--admin-listen", "server.admin_listen", &arguments.admin_listen),
        ("--mesh-listen", "cluster.mesh_listen", &arguments.mesh_listen),
        ("--advertise", "cluster.advertise", &arguments.advertise),
        ("--node", "cluster.node", &arguments.node),
        ("--ordinal", "cluster.ordinal", &arguments.ordinal),
        ("--data-dir", "store.dir", &arguments.data_dir),
        ("--cluster-key-file", "cluster.key_file", &arguments.cluster_key_file),
        ("--shards", "server.shards", &arguments.shards),
        ("--log", "log.format", &arguments.log),
    ];
    let single = single.into_iter().filter_map(|(name, path, value)| {
        value.as_ref().map(|value| Flag { name, path, raw: Raw::Word(value.clone()) })
    });
    let seeds = (!arguments.seeds.is_empty()).then(|| Flag {
        name: "--seed",
        path: "cluster.seeds",
        raw: Raw::List(arguments.seeds.clone()),
    });
    single.chain(seeds).collect()
}
