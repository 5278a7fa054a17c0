//! Selects the application's store folder among those of its directory.
//!
//! A history belongs to a directory and a port, but the store opens before the application listens. The choice
//! therefore rests on hints, and `app::supervisor::storage` refuses the start if the real port contradicts it.
//!
//! Invariant: a start without history selects only a folder of its own command and `PORT`. It would otherwise lock out
//! another service at every start.

use super::application::{Application, Found};
use crate::{
    app::has_saved_journal,
    config::NodeConfig,
    files::private_store::Record,
    state::idle_store::{has_events, has_restrictions},
};

/// Selects among the `found` folders, of which the most recently written comes first.
pub(super) struct Choice<'a> {
    application: &'a Application,
    config: &'a NodeConfig,
    found: &'a [Found],
    /// The ports on which the application will probably listen.
    ports: Vec<u16>,
}

impl<'a> Choice<'a> {
    pub(super) fn new(application: &'a Application, config: &'a NodeConfig, found: &'a [Found]) -> Choice<'a> {
        let named = || application.expected_port().into_iter().chain(config.public_client_port()).collect();
        let last_run = found.iter().find(|it| it.is_of_same_start && has_served(it));
        let ports = last_run.map_or_else(named, |it| it.record.ports.clone());
        Choice { application, config, found, ports }
    }

    /// The folder to continue, if there is one. Only with `adopts` can it be that of another command or `PORT`.
    pub(super) fn folder(&self, adopts: bool) -> Option<&'a Found> {
        let own = self.found.iter().filter(|it| it.is_of_same_start);
        let of_port = self.found.iter().filter(|it| adopts && !it.is_of_same_start && self.has_port_of(it));
        let candidates = Vec::from_iter(own.chain(of_port));
        let served = candidates.iter().copied().find(|it| has_served(it));
        if candidates.len() == 1 && served.is_some() {
            return served;
        }
        // One port can have several folders, from earlier releases or in different directories for state.
        let best = candidates.iter().copied().find(|it| has_content(it)).or(served);
        best.or_else(|| adopts.then(|| self.only_history())?).or(candidates.first().copied())
    }

    /// Whether the folder may hold earlier events of this service.
    pub(super) fn is_related(&self, found: &Found) -> bool {
        let Found { record, is_of_same_start, .. } = found;
        let has_same_variable = self.application.has_port_variable_of(record) && !self.application.excludes(record);
        *is_of_same_start || has_same_variable || self.has_port_of(found)
    }

    fn has_port_of(&self, found: &Found) -> bool {
        found.record.ports.iter().any(|port| self.ports.contains(port))
    }

    /// The unused folder with events, if no hint names the port and all such folders are of one service.
    fn only_history(&self) -> Option<&'a Found> {
        let possible = self.found.iter().filter(|it| has_served(it) && self.is_possible(&it.record));
        let mut folders = Vec::from_iter(possible.filter(|it| has_events(&it.folder)));
        // A service that takes its port from `PORT` probably still does.
        if folders.iter().any(|it| follows_port_variable(&it.record) != Some(true)) {
            folders.retain(|it| follows_port_variable(&it.record) != Some(true));
        }
        folders.first().copied().filter(|newest| folders.iter().all(|it| it.record.ports == newest.record.ports))
    }

    fn is_possible(&self, record: &Record) -> bool {
        let ignores_variable = follows_port_variable(record) == Some(false);
        let may_have_port = self.ports.is_empty() || (ignores_variable && !self.config.has_public_client_port());
        // A node shares its store with its peers before the application listens, so a wrong choice would leak events.
        let is_safe =
            !self.config.has_mesh() || self.config.cluster_marks().iter().any(|it| record.cluster.contains(it));
        may_have_port && is_safe && !self.application.excludes(record)
    }
}

/// Whether a start in another folder would lack something. It opens the store only if nothing else decides.
fn has_content(Found { folder, is_of_same_start, .. }: &Found) -> bool {
    let is_running = *is_of_same_start && folder.is_in_use();
    is_running || has_saved_journal(folder.path()) || has_restrictions(folder) || has_events(folder)
}

fn has_served(found: &Found) -> bool {
    !found.record.ports.is_empty()
}

/// Whether the application has listened on the port in `PORT`. `None` if that named none.
fn follows_port_variable(record: &Record) -> Option<bool> {
    Some(record.ports.contains(&record.port_variable.as_ref()?.parse().ok()?))
}
