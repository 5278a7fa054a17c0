//! Normalizes values that have several accepted spellings, so that the checks and the node see a single form.
//!
//! Invariant: normalizing is idempotent, so the output of `config show` loads to the same configuration.

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

use super::NodeConfig;

/// The crates of this workspace that log.
const OWN_TARGETS: [&str; 4] = ["starling", "mesh", "persistence", "protocol"];

/// Rewrites `socketio.path` and `log.filter`.
pub(super) fn normalize(config: &mut NodeConfig) {
    let path = &mut config.socketio.path;
    if path.starts_with('/') && !path.ends_with('/') {
        path.push('/');
    }
    let directives = config.log.filter.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    config.log.filter = directives.map(directive).collect::<Vec<_>>().join(",");
}

fn directive(text: &str) -> String {
    match text.rsplit_once('=') {
        Some((target, name)) => format!("{}={}", target.trim_end(), level(name.trim_start())),
        None => level(text).to_owned(),
    }
}

/// Translates the level names of Python's logging and of syslog.
fn level(name: &str) -> &str {
    match name.to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "critical" | "fatal" => "error",
        _ => name,
    }
}

/// Whether `filter` is a valid log filter that does not look like a misspelt level.
///
/// The filter syntax takes any unknown word for the name of a module. Without a level beside it, a misspelt level would
/// therefore turn the whole log off, errors included.
pub(super) fn is_log_filter(filter: &str) -> bool {
    let words = || filter.split(',').filter(|directive| !directive.is_empty() && !directive.contains(['=', '[']));
    let has_level = words().any(|word| word.parse::<LevelFilter>().is_ok());
    let is_module = |word: &str| word.contains("::") || OWN_TARGETS.contains(&word);
    EnvFilter::try_new(filter).is_ok() && (has_level || words().all(is_module))
}
