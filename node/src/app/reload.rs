//! Reloads the configuration of a running node.
//!
//! A reload is triggered by SIGHUP, or when Kubernetes swaps the mounted ConfigMap. The swap replaces one symbolic
//! link, so the file is never partly written. A file that is edited in place is not reloaded until SIGHUP. If there is
//! no file, or if SIGHUP means that the node's terminal was closed, the node shuts down instead, except under `nohup`.
//!
//! Invariants: an invalid configuration changes nothing. One log line lists what changed and what needs a restart, or
//! why the reload failed.

use std::{
    fs,
    io::{IsTerminal, stderr, stdin},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
    time::Duration,
};

use rustix::fs::{FileType, fstat};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    api::Keys,
    config::{NodeConfig, Problem, Sources, changes, merge_reloadable, preflight},
    metrics::ReloadResult,
    platform,
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick},
    },
    state::{NodeState, settings::Settings},
};

/// How often the link of a mounted ConfigMap is read. A swap must apply within a second.
const MOUNT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Sets the log filter, or returns the reason why it cannot.
pub(crate) type SetFilter = std::rc::Rc<dyn Fn(&str) -> Result<(), String>>;

/// Watches for reload triggers and applies the new configuration.
pub(crate) struct ConfigReloader {
    sources: Option<Sources>,
    set_filter: SetFilter,
    api_keys: Arc<Keys>,
}

#[derive(Debug, PartialEq)]
struct Reloaded {
    changed: Vec<String>,
    needs_restart: Vec<String>,
}

/// SIGHUP, which stops a node that has no file to read again or has lost its terminal. In the first case,
/// `starling start` passes it on to the application instead.
pub(crate) struct Hangup {
    signal: Signal,
    /// False under `nohup`.
    may_stop: bool,
}

impl Hangup {
    pub(crate) fn listen(config: &NodeConfig) -> std::io::Result<Hangup> {
        // The first handler replaces what the process has inherited.
        static IS_IGNORED: LazyLock<bool> = LazyLock::new(|| platform::ignores_hangup() == Some(true));
        // Node.js does not pass that on, so behind the npm package only the redirections of `nohup` remain.
        let writes_file = fstat(stderr()).is_ok_and(|file| FileType::from_raw_mode(file.st_mode).is_file());
        let is_detached = config.has_application() && writes_file && !stdin().is_terminal();
        Ok(Hangup { may_stop: !*IS_IGNORED && !is_detached, signal: signal(SignalKind::hangup())? })
    }
}

impl ConfigReloader {
    /// Creates the reloader of a node that has just started. Without a file there is nothing to reload.
    pub(crate) fn new(context: &NodeState, api_keys: Arc<Keys>, set_filter: SetFilter) -> ConfigReloader {
        let settings = context.settings();
        let sources = Some(settings.config.sources.clone()).filter(|sources| sources.file.is_some());
        ConfigReloader { sources, set_filter, api_keys }
    }

    /// Reloads the configuration on every trigger, for the lifetime of the node.
    pub(crate) async fn run(&self, context: &NodeState, mut hangup: Hangup) {
        let in_terminal = stderr().is_terminal();
        self.record_metrics(context, true);
        let mut mounted = self.mounted();
        loop {
            let why = tokio::select! {
                _ = hangup.signal.recv() => "SIGHUP",
                () = next_tick(if mounted.is_some() { MOUNT_CHECK_INTERVAL } else { IDLE_TICK }) => {
                    let now = self.mounted();
                    if now == mounted {
                        continue;
                    }
                    mounted = now;
                    "another ConfigMap"
                }
            };
            let lost_terminal = in_terminal && !stderr().is_terminal();
            let Some(sources) = self.sources.as_ref().filter(|_| !lost_terminal) else {
                if hangup.may_stop && !lost_terminal && context.settings().config.has_application() {
                    super::supervisor::pass_on_hangup();
                } else if hangup.may_stop {
                    context.shutdown.escalate(why);
                }
                continue;
            };
            let reloaded = self.reload(context, sources);
            self.record_metrics(context, reloaded.is_ok());
            let reloads = &context.metrics.config_reloads;
            match reloaded {
                Ok(Reloaded { changed, needs_restart }) => {
                    reloads.of(ReloadResult::Replaced).inc();
                    let (changed, needs_restart) = (join_changes(&changed), join_changes(&needs_restart));
                    tracing::info!(why, %changed, %needs_restart, "the configuration was read again");
                }
                Err(errors) => {
                    reloads.of(ReloadResult::Refused).inc();
                    let errors = errors.join("; ");
                    tracing::error!(why, %errors, "the configuration cannot be taken over; the previous one stays in use");
                }
            }
        }
    }

    fn reload(&self, context: &NodeState, sources: &Sources) -> Result<Reloaded, Vec<String>> {
        let before = context.settings().clone();
        let found = NodeConfig::load_for(before.config.launch.clone(), &sources.reread(), &before.config.overrides);
        let found = found.map_err(|problems| error_lines(&problems))?;
        let mut config = merge_reloadable(&before.config, &found).map_err(|problems| error_lines(&problems))?;
        config.sources.clone_from(&found.sources);
        // Run all fallible steps before applying the rest.
        preflight::descriptors(&config, &found.origins).map_err(|why| vec![why.to_string()])?;
        self.api_keys.set_files(&config.admin.keys).map_err(|why| vec![format!("admin.keys: {why}")])?;
        if config.log.filter != before.config.log.filter {
            (self.set_filter)(&config.log.filter).map_err(|why| vec![why])?;
        }
        let changed = changes(&before.config, &config);
        let needs_restart = changes(&config, &found);
        context.authenticator.reconfigure(&config);
        context.permits.addresses().set_limits(&config.limits);
        let mut settings = Settings::new(config);
        settings.policy.inherit(&before.policy);
        context.live.store(Arc::new(settings));
        Ok(Reloaded { changed, needs_restart })
    }

    /// The target of the `..data` link that Kubernetes swaps; `None` if the file is not in a ConfigMap mount.
    fn mounted(&self) -> Option<PathBuf> {
        let file = self.sources.as_ref()?.file.as_ref()?;
        fs::read_link(Path::new(&file.name).parent()?.join("..data")).ok()
    }

    fn record_metrics(&self, context: &NodeState, good: bool) {
        let metrics = &context.metrics;
        metrics.config_last_reload_successful.set(i64::from(good));
        let now = i64::try_from(clock::wall_ms() / 1_000).unwrap_or(i64::MAX);
        metrics.config_last_reload_timestamp_seconds.set(now);
    }
}

fn join_changes(changes: &[String]) -> String {
    if changes.is_empty() { "nothing".to_owned() } else { changes.join(", ") }
}

fn error_lines(problems: &[Problem]) -> Vec<String> {
    problems.iter().filter(|problem| !problem.code.is_warning()).map(ToString::to_string).collect()
}
