//! What identifies an application before it listens, and which existing store folders belong to its directory.

use std::{
    cmp::Reverse,
    env,
    ffi::{OsStr, OsString},
    io,
    path::{Path, PathBuf},
};

use anyhow::bail;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    app::release_links,
    config::Launch,
    files::{
        private_store::{Owner, PrivateStore, Record},
        state_root::StateRoot,
    },
};

/// The customary name of the folder that holds all releases of one application.
const RELEASES: &str = "releases";

/// The application that `starling start` is about to run.
pub(super) struct Application {
    /// Its directory, with all links resolved.
    resolved: PathBuf,
    /// The paths of that directory through a link that a deploy may move.
    links: Vec<PathBuf>,
    port_variable: OsString,
    /// `--port`.
    declared_port: Option<u16>,
    command: Vec<OsString>,
}

/// An existing store folder of the application's directory.
pub(super) struct Found {
    pub(super) folder: PrivateStore,
    pub(super) record: Record,
    /// The path of the application's directory, as the folder records it.
    directory: PathBuf,
    /// Whether the folder's last start had this `PORT` and this command.
    pub(super) is_of_same_start: bool,
}

impl Application {
    pub(super) fn of(launch: &Launch) -> io::Result<Application> {
        let resolved = env::current_dir()?;
        Ok(Application {
            links: release_links(&resolved),
            resolved,
            port_variable: env::var_os("PORT").unwrap_or_default(),
            declared_port: launch.port,
            command: [&launch.program].into_iter().chain(&launch.arguments).cloned().collect(),
        })
    }

    pub(super) fn resolved(&self) -> &Path {
        &self.resolved
    }

    /// The port that `--port` or `PORT` names. The application may ignore the variable.
    pub(super) fn expected_port(&self) -> Option<u16> {
        self.declared_port.or_else(|| self.port_variable.to_str()?.parse().ok())
    }

    /// Whether `--port` shows that the folder belongs to another service.
    pub(super) fn excludes(&self, record: &Record) -> bool {
        self.declared_port.is_some_and(|port| !record.ports.is_empty() && !record.ports.contains(&port))
    }

    pub(super) fn has_port_variable_of(&self, record: &Record) -> bool {
        record.port_variable.as_deref() == Some(&*self.port_variable.to_string_lossy())
    }

    /// The store folders of this directory, the most recently written first.
    pub(super) fn find_folders(&self, roots: &[StateRoot]) -> Vec<Found> {
        let mut found = Vec::from_iter(roots.iter().flat_map(StateRoot::folders).filter_map(|it| self.examine(it)));
        found.sort_by_cached_key(|it| Reverse(persistence::last_write(it.folder.path()).ok()));
        found
    }

    fn examine(&self, folder: PrivateStore) -> Option<Found> {
        let directory = folder.directory()?;
        let record = folder.record();
        let is_own = directory == self.resolved || self.links.contains(&directory) || self.has_release(&directory);
        // Another link to this directory may stand for another service, so the command identifies nothing there.
        let was_here = record.release.as_ref().is_some_and(|release| Path::new(release) == self.resolved);
        if !is_own && !was_here && !self.is_reached_by(&directory) {
            return None;
        }
        let has_same_command = record.start.as_ref() == Some(&self.start())
            || folder.path().ends_with(self.hash(&[directory.as_os_str(), &self.port_variable]));
        let is_of_same_start = is_own && has_same_command && !self.excludes(&record);
        Some(Found { folder, record, directory, is_of_same_start })
    }

    fn is_reached_by(&self, path: &Path) -> bool {
        path.canonicalize().is_ok_and(|it| it == self.resolved)
    }

    /// Whether `directory`, which need not exist, is the same place in another release that the link may have led to.
    fn has_release(&self, directory: &Path) -> bool {
        let links = self.links.iter().filter_map(|path| path.ancestors().find(|it| it.is_symlink()));
        links.filter_map(|link| link.canonicalize().ok()).any(|release| {
            let releases = release.parent().filter(|parent| parent.ends_with(RELEASES));
            let other = releases.and_then(|releases| directory.strip_prefix(releases).ok());
            other.zip(self.resolved.strip_prefix(&release).ok()).is_some_and(|(it, rest)| it.iter().skip(1).eq(rest))
        })
    }

    /// How the application appears in the record of its folder. `earlier` is that folder, if it exists.
    pub(super) fn as_owner(&self, earlier: Option<&Found>) -> anyhow::Result<Owner> {
        let recorded = earlier.map(|it| &it.directory);
        let directory = match (recorded, self.links.as_slice()) {
            (Some(recorded), _) if self.links.contains(recorded) => recorded,
            (_, [link]) => link,
            (Some(recorded), _) if self.is_reached_by(recorded) => recorded,
            (_, [one, other, ..]) => bail!(
                "both {} and {} lead to the application's directory, and PWD does not name the link that deploys move",
                one.display(),
                other.display()
            ),
            (_, []) => &self.resolved,
        };
        Ok(Owner {
            directory: directory.clone(),
            release: self.resolved.to_str().filter(|_| *directory != self.resolved).map(str::to_owned),
            port_variable: self.port_variable.to_string_lossy().into_owned(),
            start: self.start(),
        })
    }

    /// The name of a new folder. It differs between the services of a directory, which may start at the same time.
    pub(super) fn folder_name(&self, owner: &Owner) -> String {
        let port = self.declared_port.map_or_else(|| self.port_variable.clone(), |port| port.to_string().into());
        self.hash(&[owner.directory.as_os_str(), &port])
    }

    fn start(&self) -> String {
        self.hash(&[&self.port_variable])
    }

    /// A hash of `first` and the command.
    fn hash(&self, first: &[&OsStr]) -> String {
        let parts = first.iter().copied().chain(self.command.iter().map(OsString::as_os_str));
        format!("{:016x}", xxh3_64(&Vec::from_iter(parts.map(OsStr::as_encoded_bytes)).join(&0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_the_name_that_version_0_6_0_gave_it() {
        let application = Application {
            resolved: "/usr".into(),
            links: Vec::new(),
            port_variable: "3000".into(),
            declared_port: None,
            command: vec!["node".into(), "server.js".into()],
        };
        assert_eq!(application.folder_name(&application.as_owner(None).unwrap()), "79d4a1215fb82c22");
    }
}
