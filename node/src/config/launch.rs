//! What `starling run` starts, and the defaults that the command and the application give to configuration keys.
//!
//! Invariant: such a default applies only to a key that no file, variable, flag or override sets.

use std::{ffi::OsString, net::IpAddr};

use super::{Flag, NodeConfig, Origin, Problem, Sources, defaults, key::Diagnostics, source};
use crate::net::address;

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
    /// The application keeps its polling clients from upgrading, for which the node has no key.
    pub(crate) refuses_upgrades: bool,
}

impl NodeConfig {
    /// Whether a file, a variable or a flag sets the key, and not merely a default of the command or the application.
    pub(crate) fn is_set_by_operator(&self, path: &str) -> bool {
        let mut defaults = self.launch.iter().flat_map(|launch| launch.defaults.iter().chain(&launch.adopted));
        let is_default = |origin: &Origin| defaults.any(|flag| flag.path == path && *origin == Origin::Flag(flag.name));
        self.origins.get(path).map(is_default) == Some(false)
    }

    /// Whether the first shard has the application's link, and the shards get their clients one after another.
    pub(crate) fn packs_shards(&self) -> bool {
        let has_one_process = self.launch.as_ref().is_some_and(|launch| launch.processes == 1);
        has_one_process && self.cluster.seeds.is_empty() && !self.is_set_by_operator("server.shards")
    }

    /// Whether a caller may be the proxy that stood before the application already. The node does not trust its
    /// forwarding headers, but leaves them to the application.
    pub(crate) fn is_presumed_proxy(&self, caller: IpAddr) -> bool {
        let has_file = || self.sources.as_ref().is_some_and(|sources| sources.file.is_some());
        match &self.launch {
            Some(_) if self.origins.contains_key("server.trusted_proxies") => false,
            Some(launch) if launch.production => !address::is_public(caller),
            Some(_) => address::is_localhost(caller) && !has_file(),
            None => false,
        }
    }

    /// Whether a caller is a trusted or a presumed proxy.
    pub(crate) fn is_proxy(&self, caller: IpAddr) -> bool {
        self.server.trusted_proxies.contains(caller) || self.is_presumed_proxy(caller)
    }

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
