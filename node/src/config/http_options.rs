//! The options of the application's server that the node adopts although it has no key for them.

use std::time::Duration;

use serde::Deserialize;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HttpOptions {
    /// How long an idle connection stays open. `None` until a process has announced that.
    pub(crate) keep_alive: Option<Duration>,
    /// The size from which a polling response is compressed, if any is.
    pub(crate) compress_polls_from: Option<usize>,
    pub(crate) replies: Replies,
}

/// The implementation of Engine.IO whose polling replies the application's clients get on a stock server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Replies {
    Python,
    #[default]
    #[serde(other)]
    Reference,
}
