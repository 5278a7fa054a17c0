//! Small operations on files and directories that several modules need.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// Bytes that this process may still write on the file system of `dir`.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The size of a file, or of all files below a directory. What cannot be read counts as empty.
pub(crate) fn size(path: &Path) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|it| size(&it.path())).sum()
        }
        found => found.map_or(0, |found| found.len()),
    }
}

/// The entries `<prefix><number>` of a directory, ascending.
pub(crate) fn numbered(dir: &Path, prefix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        found.extend(number.map(|number| (number, entry.path())));
    }
    found.sort();
    Ok(found)
}

/// Creates a directory and its missing parents for this user only, because the store holds the clients' messages. A
/// directory that exists keeps its mode.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Deletes a file or a directory, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

/// Makes a file, or the names in a directory, durable.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Checks that the disk of `dir` works, by writing and syncing a small file.
pub(crate) fn probe(dir: &Path) -> io::Result<()> {
    let probe = dir.join("probe");
    fs::write(&probe, b"probe")?;
    sync(&probe)?;
    remove(&probe)
}

/// Writes `text` so that after a crash the file holds either it or its earlier content.
pub(crate) fn replace(file: &Path, text: &str) -> io::Result<()> {
    let next = file.with_extension("next");
    let mut handle = File::create(&next)?;
    handle.write_all(text.as_bytes())?;
    handle.sync_all()?;
    fs::rename(next, file)
}
