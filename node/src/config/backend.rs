//! `[backend]`: the application that receives hook calls and webhooks over HTTP.
//!
//! Invariants: without a URL, nothing is sent or queued. Hook and webhook names are the same as the metric label
//! values.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::Url;
use super::value::{Raw, Setting};
use crate::metrics::{Hook, Label, Webhook};

/// `[backend]`: the application's URL, and the hooks that it handles.
#[derive(Clone, Debug, PartialEq)]
pub struct Backend {
    /// The URL to which hook calls are posted. Without it, no hooks are called.
    pub url: Option<Url>,
    /// File with the secret that calls are signed with.
    pub secret_file: Option<PathBuf>,
    /// PEM file with the certificate authorities to trust for the backend, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The hooks that are called.
    pub(crate) hooks: EnumSet<Hook>,
    /// Headers of a connection's first request that are passed to the `connect` hook.
    pub headers: Vec<String>,
    /// Timeout of a call.
    pub timeout: Duration,
    /// Maximum number of calls in flight.
    pub concurrency: usize,
    /// Event notifications for the application.
    pub webhooks: Webhooks,
}

/// `backend.webhooks`: which events are sent to the application, and where.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Webhooks {
    /// The URL to which events are posted. Without it, no webhooks are sent.
    pub url: Option<Url>,
    /// The events to send.
    pub(crate) events: EnumSet<Webhook>,
}

impl Backend {
    pub(super) fn defaults() -> Backend {
        Backend {
            url: None,
            secret_file: None,
            ca_file: None,
            hooks: EnumSet::default(),
            headers: Vec::new(),
            timeout: Duration::from_secs(1),
            concurrency: 64,
            webhooks: Webhooks::default(),
        }
    }
}

/// A set of enum values, in the order of their declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EnumSet<L>(Vec<L>);

impl<L> Default for EnumSet<L> {
    fn default() -> Self {
        EnumSet(Vec::new())
    }
}

impl<L: Label + PartialEq> EnumSet<L> {
    /// Whether the set contains the given value.
    pub(crate) fn has(&self, word: L) -> bool {
        self.0.contains(&word)
    }

    /// Whether the set is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<L: Label> Setting for EnumSet<L> {
    fn read(raw: &Raw) -> Result<Self, String> {
        let names: BTreeSet<String> = Vec::read(raw).unwrap_or_default().into_iter().collect();
        let known: Vec<L> = L::ALL.iter().copied().filter(|word| names.contains(word.as_str())).collect();
        if matches!(raw, Raw::List(_) | Raw::Word(_)) && known.len() == names.len() {
            return Ok(EnumSet(known));
        }
        let words: Vec<String> = L::ALL.iter().map(|word| format!("\"{}\"", word.as_str())).collect();
        Err(format!("needs a list of {}", words.join(", ")))
    }
    fn literal(&self) -> String {
        self.0.iter().map(|word| word.as_str().to_owned()).collect::<Vec<_>>().literal()
    }
}
