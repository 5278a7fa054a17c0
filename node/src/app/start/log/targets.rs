//! Keeps the `log.filter` targets of earlier releases working. A target is a module path, which a move changes.
//!
//! Invariant: a directive selects at least the lines that it selected in the release whose path it uses.

/// Modules that log, each with its path before and after a move. A module that was split has several rows.
type Moves = &'static [(&'static str, &'static str)];

/// The moves from each release to the next, oldest first. Paths start below the crate.
const MOVES: [Moves; 3] = [
    &[
        ("admin_ui", "extensions::admin_ui"),
        ("auth", "state::auth"),
        ("backend", "extensions::backend"),
        ("bridge", "extensions::redis"),
        ("builtin", "extensions::builtin"),
        ("cluster_key", "cluster::key"),
        ("departure", "state::shutdown"),
        ("facts", "state::anti_entropy"),
        ("forward", "server::forward"),
        ("gateway", "shard::gateway"),
        ("handler", "shard::handler"),
        ("memory", "state::memory"),
        ("orders", "shard::commands"),
        ("peers", "app::mesh_events"),
        ("rebalance", "cluster::rebalance"),
        ("reload", "app::reload"),
        ("tally", "shard::counters"),
    ],
    &[
        ("api::workers::dispatch", "worker::registry"),
        ("extensions::builtin", "room_api"),
        ("shard::gateway::fanout", "shard::delivery::fanout"),
        ("shard::gateway::fanout::recoverable", "shard::delivery::fanout::recoverable"),
        ("shard::gateway::input_limits", "shard::connection::input_limits"),
        ("shard::gateway::outgoing", "shard::export"),
        ("shard::gateway::workers::acks", "shard::workers::acks"),
        ("shard::gateway::workers::delivery", "shard::workers::delivery"),
        ("shard::gateway::workers::driver", "shard::workers::driver"),
        ("shard::gateway::workers::executor", "shard::workers::admission"),
        ("shard::gateway::workers::executor", "shard::workers::executor"),
        ("shard::gateway::workers::membership", "shard::workers::membership"),
        ("shard::gateway::workers::storage", "shard::workers::storage"),
        ("shard::gateway::workers::uplink", "shard::workers::uplink"),
        ("state::auth", "auth"),
        ("util::file_watch", "files::file_watch"),
    ],
    &[
        ("api::workers", "links"),
        ("app::supervisor::instance", "app::supervisor::execution"),
        ("app::supervisor::slot", "app::supervisor::runner"),
    ],
];

/// Adds to a filter the current paths of the modules that its directives name by an old path.
pub(super) fn with_current_paths(filter: &str) -> String {
    MOVES.into_iter().fold(filter.to_owned(), |filter, moves| follow(&filter, moves))
}

fn follow(filter: &str, moves: Moves) -> String {
    // `inherited` is for the modules that have left a folder which a directive names.
    let (mut inherited, mut named) = (Vec::new(), Vec::new());
    for directive in filter.split(',') {
        named.push(directive.to_owned());
        let Some(path) = directive.trim_start().strip_prefix("starling::") else { continue };
        let (target, rest) = path.split_at(path.find(['=', '[']).unwrap_or(path.len()));
        // A comma inside a list of fields does not end the directive.
        if rest.contains('[') && !rest.contains(']') {
            continue;
        }
        for (old, new) in moves {
            if let Some(below) = target.strip_prefix(old).filter(|below| below.is_empty() || below.starts_with("::")) {
                named.push(format!("starling::{new}{below}{rest}"));
            } else if old.starts_with(target) && !new.starts_with(target) {
                inherited.push((target.len(), format!("starling::{new}{rest}")));
            }
        }
    }
    // Of two directives for one target the later applies, so the more specific must come last.
    inherited.sort_by_key(|(specificity, _)| *specificity);
    inherited.into_iter().map(|(_, directive)| directive).chain(named).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tracing::Level;
    use tracing_subscriber::EnvFilter;

    use super::*;

    /// Whether a filter lets a debug line of this target through.
    macro_rules! selects {
        ($filter:expr, $target:literal) => {{
            let subscriber = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(with_current_paths($filter)));
            tracing::subscriber::with_default(subscriber.finish(), || tracing::enabled!(target: $target, Level::DEBUG))
        }};
    }

    #[test]
    fn an_old_path_selects_a_module_at_every_depth() {
        for old in ["auth", "auth::issuer", "state", "state::auth", "state::auth::issuer"] {
            assert!(selects!(&format!("info,starling::{old}=debug"), "starling::auth::issuer"), "{old}");
        }
        for old in ["builtin", "extensions", "extensions::builtin"] {
            assert!(selects!(&format!("starling::{old}"), "starling::room_api"), "{old}");
        }
        assert!(selects!("starling::util=debug", "starling::files::file_watch"));
        assert!(selects!("starling::bridge=debug", "starling::extensions::redis::inbound"));
        assert!(selects!("starling::state=debug", "starling::state::health"));
        assert!(!selects!("info,starling::state::health=debug", "starling::auth"));
    }

    #[test]
    fn the_more_specific_old_path_decides() {
        for filter in ["starling::state::auth=off,starling::state=debug", "starling::state=debug,starling::auth=off"] {
            assert!(!selects!(filter, "starling::auth"), "{filter}");
        }
    }

    #[test]
    fn other_directives_are_unchanged() {
        let filter = "info,mesh=debug,starling::cli=off,starling::state[span{a,b}]=trace";
        assert_eq!(with_current_paths(filter), filter);
    }

    #[test]
    fn every_old_path_leads_to_a_module_that_exists() {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let exists = |target: &str| sources.join(target.replace("starling::", "").replace("::", "/") + ".rs").exists();
        for (old, _) in MOVES.into_iter().flatten() {
            assert!(with_current_paths(&format!("starling::{old}")).split(',').any(exists), "{old}");
        }
    }
}
