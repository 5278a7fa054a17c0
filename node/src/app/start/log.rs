//! Sets up logging, with a filter that can be changed at runtime.
//!
//! Invariant: each event is one line, and no field can send control sequences to the terminal.

use std::{fmt, io::IsTerminal, thread, time::Duration};

use anyhow::Context as _;
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    filter::filter_fn,
    fmt::format::{DefaultFields, FormatFields, Writer},
    layer::SubscriberExt as _,
    reload::Handle,
    util::SubscriberInitExt as _,
};

use crate::{
    app::reload::SetFilter,
    config::{Log, LogFormat},
    logging::{log_queue, terminal::needs_escape},
};

/// How long a stopping node waits for standard error to accept its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for the queued log lines when it is dropped.
pub(in crate::app) struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        log_queue::STDERR.drain(FLUSH_TIMEOUT);
    }
}

/// Starts logging to standard error, as text or JSON.
///
/// Returns a function that replaces the log filter, and a guard to hold until the node has stopped.
pub(in crate::app) fn log(log: &Log) -> anyhow::Result<(SetFilter, FlushGuard)> {
    let filter = EnvFilter::try_new(&log.filter).context("log.filter is not a filter")?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| &log_queue::STDERR);
    let (started, set_filter) = match log.format {
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.finish().with(filter_fn(has_no_raw_data)).try_init(), filter_setter(handle))
        }
        LogFormat::Text => {
            let builder =
                builder.with_ansi(std::io::stderr().is_terminal()).fmt_fields(EscapedFields).with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.finish().with(filter_fn(has_no_raw_data)).try_init(), filter_setter(handle))
        }
    };
    started.map_err(|error| anyhow::anyhow!("logging could not be set up: {error}"))?;
    thread::Builder::new().name("log".to_owned()).spawn(|| log_queue::STDERR.write_forever(std::io::stderr()))?;
    Ok((set_filter, FlushGuard))
}

/// At the level `trace`, these libraries print clients' messages, TLS secrets and stored keys.
fn has_no_raw_data(line: &tracing::Metadata<'_>) -> bool {
    let libraries = ["tungstenite", "tokio_tungstenite", "rustls", "sled"];
    *line.level() != tracing::Level::TRACE || !libraries.iter().any(|name| line.target().starts_with(name))
}

fn filter_setter<S: 'static>(handle: Handle<EnvFilter, S>) -> SetFilter {
    std::rc::Rc::new(move |filter| {
        let filter = EnvFilter::try_new(filter).map_err(|error| format!("log.filter: {error}"))?;
        handle.reload(filter).map_err(|error| format!("log.filter: {error}"))
    })
}

/// The default text format for messages and fields, with control characters escaped. Many fields hold text from
/// clients.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

struct Escaping<'writer>(Writer<'writer>);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| {
            if needs_escape(character) {
                write!(self.0, "{}", character.escape_default())
            } else {
                self.0.write_char(character)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn text_from_clients_cannot_forge_a_line_or_control_the_terminal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let builder = tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap());
        let text = "ä\r\nERROR forged\u{1b}[2J\u{9b}\u{202e}";
        tracing::subscriber::with_default(builder.fmt_fields(EscapedFields).finish(), || {
            tracing::error_span!("socket", user = %text).in_scope(|| tracing::warn!(room = %text, "refused {text}"));
        });
        let log = fs::read_to_string(file.path()).unwrap();
        assert!(!log.trim_end().contains(|c: char| c.is_control() || c == '\u{202e}'), "{log:?}");
        assert_eq!(log.matches(r"ä\r\nERROR forged").count(), 3, "{log:?}");
    }
}
