//! What `starling run` starts, and the defaults that the command and the application give to configuration keys.
//!
//! Invariant: such a default applies only to a key that no file, variable, flag or override sets.

use std::ffi::OsString;

use super::{Flag, NodeConfig, Problem, Sources, defaults, key::Diagnostics, source};

/// The application of `starling run`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Launch {
    pub(crate) program: OsString,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) processes: u16,
    pub(crate) recover: bool,
    pub(crate) resume: bool,
    /// `--production`: the node runs on a platform, usually behind its router.
    pub(crate) production: bool,
    /// The defaults of the command.
    pub(crate) defaults: Vec<Flag>,
    /// The defaults that the application's Socket.IO options give.
    pub(crate) adopted: Vec<Flag>,
}

impl NodeConfig {
    /// As [`NodeConfig::load`], with the defaults of `launch`.
    pub(crate) fn load_for(
        launch: Option<Launch>,
        sources: &Sources,
        overrides: &str,
    ) -> Result<NodeConfig, Vec<Problem>> {
        let Some(launch) = launch else { return NodeConfig::load(sources, overrides) };
        let (mut scratch, mut set) =
            (NodeConfig::with_defaults(defaults::defaults(&sources.facts)), Diagnostics::default());
        source::apply(sources, overrides, &mut scratch, &mut set);
        let unset = launch.defaults.iter().chain(&launch.adopted).filter(|flag| !set.origins.contains_key(flag.path));
        let flags = sources.flags.iter().chain(unset).cloned().collect();
        let loaded = NodeConfig::build(Some(launch), &Sources { flags, ..sources.clone() }, overrides)?;
        Ok(NodeConfig { sources: Some(sources.clone()), ..loaded })
    }
}
