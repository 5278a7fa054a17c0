//! Reproducible tar files and their checksums, made with GNU tar and `sha256sum`.
//!
//! Invariant: the bytes of an archive depend only on the names, the contents and the executable bits of its files.

use crate::run;
use anyhow::{Context, Result};
use std::path::Path;
use std::process::Command;

/// The permissions of every packed file, as `chmod` takes them: readable by all, regardless of the umask.
pub(crate) const MODE: &str = "u=rwX,go=rX,a-st";

/// The numeric user and group of packed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner(pub(crate) u32, pub(crate) u32);

impl Owner {
    pub(crate) const ROOT: Owner = Owner(0, 0);
}

/// A `tar` command that appends files of `folder` to `archive`, which it creates if necessary. The caller adds the
/// names of the files.
pub(crate) fn append(archive: &Path, folder: &Path, Owner(user, group): Owner) -> Command {
    let mut tar = run::command("tar");
    // The time is arbitrary. It is not zero, because tar warns about that when it unpacks.
    tar.args(["--append", "--format=gnu", "--sort=name", "--mtime=2020-01-01T00:00:00Z", "--numeric-owner"]);
    tar.args([format!("--owner={user}"), format!("--group={group}"), format!("--mode={MODE}")]);
    tar.arg("--force-local").arg("--file").arg(archive).arg("--directory").arg(folder).env_remove("TAR_OPTIONS");
    tar
}

/// The SHA-256 of a file, in hexadecimal. `sha256sum` is many times faster than a hash in this unoptimized program.
pub(crate) fn sha256(file: &Path) -> Result<String> {
    let input = std::fs::File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
    let line = run::output(run::command("sha256sum").stdin(input))?;
    Ok(line.split_whitespace().next().context("sha256sum printed nothing")?.to_owned())
}

/// Writes a file below `folder`, and creates the folders between them.
pub(crate) fn put(folder: &Path, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let file = folder.join(path.trim_start_matches('/'));
    std::fs::create_dir_all(file.parent().unwrap_or(folder))?;
    std::fs::write(&file, content).with_context(|| format!("cannot write {}", file.display()))
}

/// Copies a file, with its permissions, to `path` below `folder`. A symbolic link is followed.
pub(crate) fn copy(from: &Path, folder: &Path, path: &str) -> Result<()> {
    let file = folder.join(path.trim_start_matches('/'));
    std::fs::create_dir_all(file.parent().unwrap_or(folder))?;
    std::fs::copy(from, &file).with_context(|| format!("cannot copy {} to {}", from.display(), file.display()))?;
    Ok(())
}

/// Copies the contents of a folder, except for Python's caches. Symbolic links are followed.
pub(crate) fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    for path in run::list(from)? {
        let name = path.file_name().unwrap_or_default();
        if !path.is_dir() {
            copy(&path, to, &name.to_string_lossy())?;
        } else if name != "__pycache__" {
            copy_folder(&path, &to.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{File, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime};

    #[test]
    fn an_archive_depends_on_contents_but_not_on_order_times_or_umask() {
        let packed = |names: [&str; 2], content: &str, mode: u32| {
            let work = tempfile::tempdir().unwrap();
            let (folder, archive) = (work.path().join("files"), work.path().join("files.tar"));
            for name in names {
                put(&folder, name, content).unwrap();
                let file = File::open(folder.join(name)).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(mode.into())).unwrap();
                file.set_permissions(Permissions::from_mode(mode)).unwrap();
            }
            run::check(append(&archive, &folder, Owner::ROOT).arg(".")).unwrap();
            sha256(&archive).unwrap()
        };
        assert_eq!(packed(["a", "b"], "one", 0o600), packed(["b", "a"], "one", 0o664));
        assert_ne!(packed(["a", "b"], "one", 0o600), packed(["a", "b"], "two", 0o600));
    }
}
