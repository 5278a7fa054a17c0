//! `starling copy`: installs this program and its worker packages into a folder. An init container brings them into an
//! application's container this way, because Starling's image has no shell.
//!
//! Invariants: each part is complete before it replaces an earlier copy, which may be running; the folder's other
//! contents stay as they are.

use std::{
    env, fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use super::{Exit, print_error, print_line};
use crate::files::bundle;

pub(super) fn run(folder: &Path) -> Result<Exit> {
    let program = env::current_exe().and_then(fs::canonicalize).context("cannot find this program's file")?;
    let packages = bundle::find(&program).with_context(|| {
        format!(
            "no worker packages are installed with {}: use the program of the image, an archive or `cargo xtask install`",
            program.display()
        )
    })?;
    let (bin, lib) = (create(&folder.join("bin"))?, create(&folder.join(bundle::FOLDER))?);
    ensure!(!lib.starts_with(packages.canonicalize()?), "cannot copy {} into itself", packages.display());
    for entry in fs::read_dir(&packages)? {
        let entry = entry?;
        replace(&entry.path(), &lib.join(entry.file_name()))?;
    }
    replace(&program, &bin.join("starling"))?;
    print_line(format_args!("Copied starling to {}, and its worker packages to {}.", bin.display(), lib.display()));
    if cfg!(all(target_env = "gnu", not(target_feature = "crt-static"))) {
        // Without it, a container fails with no more than "no such file or directory".
        print_error("note: this build needs glibc. For Alpine, use the static program of `cargo xtask dist`");
    }
    Ok(Exit::Ok)
}

/// Creates a folder, and returns its real path.
fn create(folder: &Path) -> Result<PathBuf> {
    let created = fs::create_dir_all(folder).and_then(|()| folder.canonicalize());
    created.with_context(|| format!("cannot create {}", folder.display()))
}

fn replace(from: &Path, to: &Path) -> Result<()> {
    let (staged, earlier) = (to.with_file_name(".starling.new"), to.with_file_name(".starling.old"));
    let steps = || {
        // An interrupted copy may have left them.
        remove(&staged)?;
        remove(&earlier)?;
        copy(from, &staged)?;
        if from.is_dir() && to.exists() {
            fs::rename(to, &earlier)?;
        }
        fs::rename(&staged, to)?;
        remove(&earlier)
    };
    steps().with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// Keeps permissions and symbolic links.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if metadata.is_symlink() {
        return symlink(from.read_link()?, to);
    }
    if !metadata.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    fs::set_permissions(to, metadata.permissions())
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
