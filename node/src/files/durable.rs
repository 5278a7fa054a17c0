//! Makes a renamed file survive a crash of the machine.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

/// Replaces the file atomically, even if the machine crashes during the write.
pub(crate) fn replace(file: &Path, content: &[u8]) -> io::Result<()> {
    let new = file.with_extension("new");
    let mut out = File::create(&new)?;
    out.write_all(content)?;
    out.sync_all()?;
    fs::rename(new, file)?;
    sync_parent(file)
}

/// Like [`replace`], but on a full disk it overwrites the file in place, which needs no free space on most file systems.
/// `json` is then followed by spaces up to the file's length.
pub(crate) fn replace_or_overwrite(file: &Path, json: &[u8]) -> io::Result<()> {
    replace(file, json).or_else(|error| overwrite(file, json).map_err(|_| error))
}

/// Overwrites an existing file with `json`, and with spaces up to its length. It is not atomic.
pub(crate) fn overwrite(file: &Path, json: &[u8]) -> io::Result<()> {
    let mut out = File::options().write(true).open(file)?;
    let length = usize::try_from(out.metadata()?.len()).map_err(io::Error::other)?;
    let mut content = json.to_vec();
    content.resize(length.max(json.len()), b' ');
    out.write_all(&content)?;
    out.sync_data()
}

/// Syncs the directory that holds `file`. A file system that cannot sync directories is no error.
pub(crate) fn sync_parent(file: &Path) -> io::Result<()> {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match File::open(parent).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(()),
        // A drop box can be written to, but not opened.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}
