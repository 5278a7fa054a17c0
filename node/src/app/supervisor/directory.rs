//! Finds the symbolic links through which the application's directory is reached, because a deploy may move one.
//!
//! A service manager resolves the link when it changes into the directory, and only a shell keeps its name in `PWD`.
//!
//! Invariant: a link counts only where the users who can change it could replace the directory itself.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use crate::state::reloads::CURRENT_LINK;

/// The mode bits of a shared folder such as `/tmp`: sticky, or writable by all.
const SHARED: u32 = 0o1002;

/// The paths to the application's directory through a link that a deploy may move. `resolved` is that directory with
/// all links resolved. There are several if neither `PWD` nor the name `current` selects one.
pub(crate) fn release_links(resolved: &Path) -> Vec<PathBuf> {
    let mut aliases = aliases(resolved);
    let followed = choose(resolved, env::var_os("PWD").map(PathBuf::from), &aliases);
    if followed != resolved {
        return vec![followed];
    }
    // A link to a folder further up, such as `/srv` to `/var/srv`, is part of the system's layout.
    let depth = |path: &PathBuf| {
        let link = path.ancestors().find(|it| it.is_symlink())?;
        Some(link.canonicalize().ok().filter(|target| !link.starts_with(target))?.components().count())
    };
    let deepest = aliases.iter().filter_map(depth).max();
    aliases.retain(|path| deepest.is_some() && depth(path) == deepest);
    aliases.sort();
    aliases
}

/// The other paths of `resolved`, each through a link in one of the folders above it.
pub(super) fn aliases(resolved: &Path) -> Vec<PathBuf> {
    let is_private = |folder: &&Path| fs::metadata(folder).is_ok_and(|it| it.permissions().mode() & SHARED == 0);
    let folders = resolved.ancestors().skip(1).filter(is_private);
    let entries = folders.flat_map(|folder| fs::read_dir(folder).into_iter().flatten().flatten());
    let links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink())).map(|entry| entry.path());
    let through = |link: PathBuf| {
        let rest = resolved.strip_prefix(link.canonicalize().ok()?).ok()?;
        Some(link.iter().chain(rest).collect())
    };
    links.filter_map(through).collect()
}

/// The path to follow: that of the shell if it has a link, or else the one through a `current` link.
pub(super) fn choose(resolved: &Path, shell: Option<PathBuf>, aliases: &[PathBuf]) -> PathBuf {
    let is_alias = |path: &PathBuf| path != resolved && path.canonicalize().is_ok_and(|it| it == resolved);
    let is_current = |path: &&PathBuf| path.ancestors().any(|link| link.ends_with(CURRENT_LINK) && link.is_symlink());
    let shell = shell.filter(|path| path.is_absolute() && is_alias(path));
    shell.or_else(|| aliases.iter().find(is_current).cloned()).unwrap_or_else(|| resolved.to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_current_link_is_followed_unless_any_user_could_have_made_it() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        let server = root.join("releases/1/server");
        fs::create_dir_all(&server).unwrap();
        let chosen = |shell: &Path| choose(&server, Some(shell.to_owned()), &aliases(&server));
        symlink("releases/1", root.join("live")).unwrap();
        assert_eq!([chosen(&root), chosen(&root.join("live/server"))], [server.clone(), root.join("live/server")]);
        symlink("releases/1", root.join("current")).unwrap();
        assert_eq!(chosen(&server), root.join("current/server"));
        fs::set_permissions(&root, fs::Permissions::from_mode(0o1777)).unwrap();
        assert_eq!(chosen(&server), server);
    }
}
