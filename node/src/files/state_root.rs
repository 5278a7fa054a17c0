//! The directories in which `starling start` keeps its private store folders.
//!
//! Invariants:
//! - No such directory is inside the application's, because the application may serve the files there to anyone.
//! - One in a temporary directory is used only if it belongs to this user and is closed to all others.

use std::{
    env,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use rustix::{fs::Access, process::geteuid};

use super::private_store::PrivateStore;

/// Unlike `/tmp`, it usually outlasts a reboot.
const LASTING_TEMPORARY: &str = "/var/tmp";
const OF_OTHERS: u32 = 0o077;

/// A directory for private store folders. It need not exist.
#[derive(Debug)]
pub(crate) struct StateRoot {
    path: PathBuf,
    /// Whether another user could have created it.
    is_temporary: bool,
}

impl StateRoot {
    /// The directories for an application that runs in `current`, which must be canonical. The best comes first.
    pub(crate) fn all(current: &Path) -> Vec<StateRoot> {
        let absolute = |path: &PathBuf| path.is_absolute();
        let variable = |name| env::var_os(name).map(PathBuf::from).filter(absolute);
        let of_unit = env::var_os("STATE_DIRECTORY").and_then(|list| env::split_paths(&list).find(absolute));
        let in_home = || Some(env::home_dir().filter(absolute)?.join(".local/state"));
        let own = of_unit.into_iter().chain(variable("XDG_STATE_HOME").or_else(in_home));
        let temporary = variable("TMPDIR").into_iter().chain([LASTING_TEMPORARY.into()]);
        let name = format!("starling-{}", geteuid().as_raw());
        let own = own.map(|parent| StateRoot { path: parent.join("starling"), is_temporary: false });
        let temporary = temporary.map(|parent| StateRoot { path: parent.join(&name), is_temporary: true });
        let mut all = Vec::from_iter(own.chain(temporary).filter(|root| !is_inside(&root.path, current)));
        all.dedup_by(|one, other| one.path == other.path);
        all
    }

    /// The first of `roots` that is writable, which this creates if necessary. The error describes each failure.
    pub(crate) fn first_writable(roots: &[StateRoot]) -> anyhow::Result<&StateRoot> {
        let mut failures = Vec::new();
        for root in roots {
            match root.create() {
                Ok(()) => return Ok(root),
                Err(error) => failures.push(format!(" {}: {error}", root.path.display())),
            }
        }
        anyhow::bail!("cannot write to a folder outside the application's:{}", failures.join(";"))
    }

    pub(crate) fn folder(&self, name: &str) -> PrivateStore {
        PrivateStore::new(self.path.join(name))
    }

    pub(crate) fn contains(&self, folder: &PrivateStore) -> bool {
        folder.path().parent() == Some(&self.path)
    }

    /// The existing store folders of all applications.
    pub(crate) fn folders(&self) -> Vec<PrivateStore> {
        let entries = self.check_owner().and_then(|()| fs::read_dir(&self.path));
        entries.into_iter().flatten().flatten().map(|entry| PrivateStore::new(entry.path())).collect()
    }

    fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        self.check_owner()?;
        Ok(rustix::fs::access(&self.path, Access::WRITE_OK)?)
    }

    fn check_owner(&self) -> io::Result<()> {
        if self.is_temporary {
            let found = fs::symlink_metadata(&self.path)?;
            if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & OF_OTHERS != 0 {
                return Err(io::Error::other("it is not a folder of this user with mode 0700"));
            }
        }
        Ok(())
    }
}

/// Whether `path`, which need not exist, is inside `folder`, which must be canonical. False if `folder` is the root.
fn is_inside(path: &Path, folder: &Path) -> bool {
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    folder.parent().is_some() && existing.is_some_and(|existing| existing.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_temporary_directory_that_another_user_may_control_is_neither_read_nor_written() {
        let parent = tempfile::tempdir().unwrap();
        let roots =
            ["link", "open", "new"].map(|name| StateRoot { path: parent.path().join(name), is_temporary: true });
        let [link, open, new] = &roots;
        fs::create_dir_all(open.path.join("planted")).unwrap();
        fs::set_permissions(&open.path, fs::Permissions::from_mode(0o777)).unwrap();
        DirBuilder::new().recursive(true).mode(0o700).create(parent.path().join("target/planted")).unwrap();
        symlink("target", &link.path).unwrap();
        assert_eq!(StateRoot::first_writable(&roots).unwrap().path, new.path);
        assert!(link.folders().is_empty() && open.folders().is_empty());
    }
}
