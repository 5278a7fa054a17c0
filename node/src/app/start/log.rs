//! Where the log goes, and what changes how much of it is written.

use std::io::IsTerminal;

use anyhow::Context as _;
use tracing_subscriber::{EnvFilter, reload::Handle};

use crate::{
    config::{Log, LogFormat},
    reload::SetFilter,
};

/// Writes logs to standard error, for people on a terminal and for machines if asked.
///
/// Returns what sets another filter.
pub(in crate::app) fn log(log: &Log) -> anyhow::Result<SetFilter> {
    let filter = EnvFilter::try_new(&log.filter).context("log.filter is not a filter")?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let (started, set_filter) = match log.format {
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.try_init(), filter_setter(handle))
        }
        LogFormat::Text => {
            let builder = builder.with_ansi(std::io::stderr().is_terminal()).with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.try_init(), filter_setter(handle))
        }
    };
    started.map_err(|error| anyhow::anyhow!("logging could not be set up: {error}"))?;
    Ok(set_filter)
}

fn filter_setter<S: 'static>(handle: Handle<EnvFilter, S>) -> SetFilter {
    std::rc::Rc::new(move |filter| {
        let filter = EnvFilter::try_new(filter).map_err(|error| format!("log.filter: {error}"))?;
        handle.reload(filter).map_err(|error| format!("log.filter: {error}"))
    })
}
