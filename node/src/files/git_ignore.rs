//! Keeps keys and data out of the Git repository in whose folder a command runs.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::Path,
};

/// Adds `rules` to the `.gitignore` of a folder, unless it has them. A new file also ignores itself.
pub(crate) fn add(folder: &Path, rules: &str) -> io::Result<()> {
    let path = folder.join(".gitignore");
    let addition = match fs::read(&path) {
        Ok(text) if format!("\n{}", String::from_utf8_lossy(&text)).contains(&format!("\n{rules}")) => return Ok(()),
        Ok(_) => format!("\n{rules}"),
        Err(_) => format!("/.gitignore\n{rules}"),
    };
    OpenOptions::new().append(true).create(true).open(path)?.write_all(addition.as_bytes())
}
