//! A run of `starling check`, and the settings that it ignores.
//!
//! Invariant: no file, variable or override can connect the node of `starling check` to a cluster, a store, Redis or a
//! backend, or give it the address or the keys of another node's admin port.

use std::{
    fs::File,
    sync::{Arc, mpsc::Sender},
    time::Duration,
};

use super::{NodeConfig, SECRET_VARIABLES, route_by::RouteBy, variable_meant_by};

/// The prefixes of the configuration keys that `starling check` ignores. `store.history` is not ignored, because it
/// decides what clients can read.
const IGNORED_KEYS: [&str; 11] = [
    "admin.",
    "backend.",
    "bridge.",
    "cluster.",
    "drain.delay",
    "drain.window",
    "server.admin_",
    "store.dir",
    "store.kind",
    "store.max_bytes",
    "store.sync_namespaces",
];
/// The environment variables that `starling check` ignores because they point to running nodes or their ports.
const IGNORED_VARIABLES: [&str; 5] =
    ["STARLING_CLUSTER", "STARLING_KEY", "STARLING_READY_PORT", "STARLING_URL", "STARLING_ZONE"];

/// The value of `--linger` that a check with routing rules proposes.
const LINGER: Duration = Duration::from_hours(1);

/// The options and channels that `starling check` passes to the supervisor, which runs the check.
#[derive(Clone, Debug)]
pub(crate) struct CheckRun {
    /// Whether to deploy with a reload instead of a restart (`--reload`).
    pub(crate) reloads: bool,
    /// The file to which the application's output is written.
    pub(crate) output: Arc<File>,
    /// The channel on which the supervisor sends the check's result, at most once.
    pub(crate) result: Sender<CheckResult>,
}

#[derive(Debug)]
pub(crate) enum CheckResult {
    Passed,
    /// The page needs these routing rules, with which the check must be repeated.
    Rules(Vec<RouteBy>),
    /// The check has failed. Each text describes a fault and its remedy.
    Faults(Vec<String>),
    /// The check could not decide whether the application works, for this reason.
    Undecided(String),
}

impl CheckRun {
    pub(super) fn ignores_key(path: &str) -> bool {
        IGNORED_KEYS.iter().any(|start| path.starts_with(start))
    }

    /// Whether `starling check` hides this environment variable from both the node and the application.
    pub(crate) fn ignores_variable(name: &str) -> bool {
        IGNORED_VARIABLES.contains(&name)
            || SECRET_VARIABLES.contains(&name)
            || variable_meant_by(name).is_some_and(|meant| {
                CheckRun::ignores_key(&meant.trim_start_matches("STARLING_").replace("__", ".").to_lowercase())
            })
    }
}

impl NodeConfig {
    /// The options of `starling check`, if that command runs this node.
    pub(crate) fn check_run(&self) -> Option<&CheckRun> {
        self.launch.as_ref()?.check.as_ref()
    }

    /// The value that a check gives to `drain.linger`. Only lingering keeps rooms in memory through a deploy, so it is
    /// the default with routing rules, unless the operator has chosen what becomes of the clients.
    pub(crate) fn proposed_linger(&self) -> Option<Duration> {
        let has_choice =
            self.is_set_by_operator("drain.linger") || self.launch.as_ref().is_some_and(|it| it.recover || it.resume);
        (self.workers.has_keys() && !has_choice).then_some(LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Launch, Sources, StoreKind, commands};

    const SETTINGS: [(&str, &str); 8] = [
        ("cluster.seeds", "['127.0.0.1:9']"),
        ("cluster.key_file", "'missing'"),
        ("store.kind", "'sled'"),
        ("store.dir", "'/data'"),
        ("bridge.redis.url", "'redis://127.0.0.1:9'"),
        ("backend.webhooks.url", "'http://127.0.0.1:9'"),
        ("server.admin_listen", "'127.0.0.1:9'"),
        ("admin.open", "true"),
    ];

    #[test]
    fn a_check_ignores_connection_settings_from_every_source_and_applies_the_others() {
        let text = SETTINGS.map(|(key, value)| format!("{key} = {value}\n")).concat() + "store.history.size = 7";
        let file = format!("{text}\n[[admin.keys]]\nrole = 'worker'\nkey_file = 'missing'");
        let keys = SETTINGS.map(|(key, value)| (format!("STARLING_{}", key.replace('.', "__").to_uppercase()), value));
        let others = ["STARLING_CLUSTER", "STARLING_SECRET", "STARLING_STORE_DIR"].map(|name| (name.to_owned(), "a"));
        let environment = keys.into_iter().chain(others).map(|(name, value)| (name, value.to_owned())).collect();
        let (output, result) = (Arc::new(tempfile::tempfile().unwrap()), std::sync::mpsc::channel().0);
        let check = Some(CheckRun { reloads: false, output, result });
        let launch = Launch { processes: 2, check, ..Launch::default() };
        let mut sources = Sources { environment, ..Sources::of_text(Some(&file)) };
        let config = commands::load_start(launch, ["127.0.0.1:1", "127.0.0.1:2"], &mut sources, &text).unwrap();
        assert!(!config.has_mesh() && config.cluster.seeds.is_empty() && config.warnings.is_empty());
        assert!(config.bridge.redis.url.is_none() && config.backend.webhooks.url.is_none());
        assert!(!config.admin.open && config.admin.keys.is_empty() && !config.is_set_by_operator("store.dir"));
        assert_eq!((config.store.kind, config.store.history.size), (StoreKind::Memory, 7));
        assert_eq!(config.server.admin_listen.port(), 2);
    }
}
