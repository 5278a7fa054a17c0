//! The configuration of a simulated node: the defaults of its command, and the variables that an operator would set.

use super::{
    games,
    plan::{Features, Layout},
};
use crate::config::{Launch, NodeConfig, Sources, commands};

const SEED: &str = "simulated";
const SECRET: &str = "8f14e45fceea167a5a36dedd4bea2543c9f0f895fb98ab9159f51fd0297e236d";

pub(super) fn of_node(index: usize, features: Features) -> NodeConfig {
    let mut sources = Sources { environment: variables(index, features), ..Sources::of_text(None) };
    let Features { recover, resume, .. } = features;
    if features.layout == Layout::Start {
        let launch = Launch { processes: 1, recover, resume, ..Launch::default() };
        return commands::load_start(launch, ["127.0.0.1:1", "127.0.0.1:2"], &mut sources, "").unwrap();
    }
    sources.file = Sources::of_text(Some("store.kind = 'memory'\nworkers.enabled = true")).file;
    let mut config = NodeConfig::load(&sources, "").unwrap();
    // Configured seeds would need a key file.
    config.cluster.seeds = vec![SEED.to_owned()];
    config
}

fn variables(index: usize, features: Features) -> Vec<(String, String)> {
    let (ordinal, shards, has_application) =
        (index.to_string(), features.shards.to_string(), features.layout == Layout::Start);
    let rules = [features.route_by.then_some("query:doc"), features.games.then_some(games::RULES)];
    let rules = Vec::from_iter(rules.into_iter().flatten()).join(", ");
    let all = [
        ("CLUSTER", SEED, has_application),
        ("SECRET", SECRET, has_application),
        ("CLUSTER__ORDINAL", &ordinal, true),
        ("SERVER__SHARDS", &shards, true),
        ("SOCKETIO__SERVE_CLIENT", "false", !has_application),
        ("WORKERS__ROUTE_BY", &rules, !rules.is_empty()),
        ("WORKERS__LINKS", "tcp", has_application && !features.carried),
        ("WORKERS__HISTORY", "chat", features.history),
        ("STORE__HISTORY__SIZE", "2", features.short_history),
        // Short limits keep the runs short.
        ("WORKERS__TIMEOUT", "7s", features.short_timeout),
        ("WORKERS__OFFLINE_AFTER", "1s", features.presence),
        ("CLUSTER__PRESENCE_GHOST", "2s", features.presence),
    ];
    let set = all.into_iter().filter(|(.., is_set)| *is_set);
    set.map(|(name, value, _)| (format!("STARLING_{name}"), value.to_owned())).collect()
}
