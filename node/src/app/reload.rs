//! Reloads the configuration of a running node.
//!
//! A reload is triggered by SIGHUP, or when Kubernetes swaps the mounted ConfigMap. The swap replaces one symbolic
//! link, so the file is never partly written. A file that is edited in place is not reloaded until SIGHUP. If there is
//! no file, or if SIGHUP means that the node's terminal was closed, the node shuts down instead.
//!
//! Invariants: an invalid configuration changes nothing. One log line lists what changed and what needs a restart, or
//! why the reload failed.

use std::{
    fs,
    io::{IsTerminal, stderr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{signal::unix::Signal, time::sleep};

use crate::{
    api::Keys,
    config::{Problem, Sources, changes, load, preflight, renew},
    metrics::ReloadResult,
    state::{NodeState, settings::Settings},
    util::{clock, file_watch::LOOK_EVERY},
};

/// Sets the log filter, or returns the reason why it cannot.
pub(crate) type SetFilter = std::rc::Rc<dyn Fn(&str) -> Result<(), String>>;

/// Watches for reload triggers and applies the new configuration.
pub(crate) struct Configuration {
    sources: Option<Sources>,
    set_filter: SetFilter,
    api_keys: Arc<Keys>,
    /// The retention time with which the store was opened.
    kept: Duration,
}

/// The result of a successful reload.
#[derive(Debug, PartialEq)]
struct Renewed {
    changed: Vec<String>,
    needs_restart: Vec<String>,
}

impl Configuration {
    /// Creates the reloader of a node that has just started. Without a file there is nothing to reload.
    pub(crate) fn new(
        context: &NodeState,
        api_keys: Arc<Keys>,
        sources: Option<Sources>,
        set_filter: SetFilter,
    ) -> Configuration {
        let sources = sources.filter(|sources| sources.file.is_some());
        Configuration { sources, set_filter, api_keys, kept: context.settings().policy.longest_ttl() }
    }

    /// Reloads the configuration on every trigger, for the lifetime of the node.
    pub(crate) async fn follow(&self, context: &NodeState, mut hangup: Signal) {
        let in_terminal = stderr().is_terminal();
        self.note(context, true);
        let mut mounted = self.mounted();
        loop {
            let why = tokio::select! {
                _ = hangup.recv() => "SIGHUP",
                () = sleep(LOOK_EVERY) => {
                    let now = self.mounted();
                    if now == mounted {
                        continue;
                    }
                    mounted = now;
                    "another ConfigMap"
                }
            };
            let Some(sources) = self.sources.as_ref().filter(|_| !in_terminal || stderr().is_terminal()) else {
                context.departure.press(why);
                continue;
            };
            let renewed = self.renew(context, sources);
            self.note(context, renewed.is_ok());
            let reloads = &context.metrics.config_reloads;
            match renewed {
                Ok(Renewed { changed, needs_restart }) => {
                    reloads.of(ReloadResult::Replaced).inc();
                    let (changed, needs_restart) = (words(&changed), words(&needs_restart));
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

    fn renew(&self, context: &NodeState, sources: &Sources) -> Result<Renewed, Vec<String>> {
        let found = load(&sources.again()).map_err(|problems| said(&problems))?;
        let before = context.settings().clone();
        let config = renew(&before.config, &found).map_err(|problems| said(&problems))?;
        // Run all fallible steps before applying the rest.
        preflight::descriptors(&config, &found.origins).map_err(|why| vec![why.to_string()])?;
        self.api_keys.set_files(&config.admin.keys).map_err(|why| vec![format!("admin.keys: {why}")])?;
        if config.log.filter != before.config.log.filter {
            (self.set_filter)(&config.log.filter).map_err(|why| vec![why])?;
        }
        let changed = changes(&before.config, &config);
        let mut needs_restart = changes(&config, &found.config);
        context.gate.renew(&config);
        context.permits.addresses().set_limits(&config.limits);
        let mut settings = Settings::new(config);
        settings.policy.succeed(&before.policy);
        if settings.policy.longest_ttl() > self.kept {
            needs_restart.push(format!("a store that keeps history for longer than {} s", self.kept.as_secs()));
        }
        context.live.store(Arc::new(settings));
        Ok(Renewed { changed, needs_restart })
    }

    /// The target of the `..data` link that Kubernetes swaps; `None` if the file is not in a ConfigMap mount.
    fn mounted(&self) -> Option<PathBuf> {
        let file = self.sources.as_ref()?.file.as_ref()?;
        fs::read_link(Path::new(&file.name).parent()?.join("..data")).ok()
    }

    fn note(&self, context: &NodeState, good: bool) {
        let metrics = &context.metrics;
        metrics.config_last_reload_successful.set(i64::from(good));
        let now = i64::try_from(clock::wall_ms() / 1_000).unwrap_or(i64::MAX);
        metrics.config_last_reload_timestamp_seconds.set(now);
    }
}

fn words(changes: &[String]) -> String {
    if changes.is_empty() { "nothing".to_owned() } else { changes.join(", ") }
}

fn said(problems: &[Problem]) -> Vec<String> {
    problems.iter().filter(|problem| !problem.code.is_warning()).map(ToString::to_string).collect()
}
