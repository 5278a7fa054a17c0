//! Where the application's history lies: chooses the folder for a replay, and reports it.
//!
//! Invariant: a chosen folder is never inside that of the application, which may serve its files to anyone.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use xxhash_rust::xxh3::xxh3_64;

use super::directory;
use crate::{
    config::{Flag, Launch, NodeConfig, Raw, StoreKind},
    files::git_ignore,
};

/// The launch that gives a single instance with a replay a store on disk, unless the operator has chosen the store.
/// Any other launch only learns of the folder that an earlier one has left.
pub(crate) fn place_store(configured: &NodeConfig) -> Option<Launch> {
    let is_decided = match configured.store.kind {
        StoreKind::Memory => configured.is_set_by_operator("store.kind"),
        // The rooms of `workers.history` may have events in the default folder.
        StoreKind::Sled => configured.is_set_by_operator("store.dir") || !configured.workers.history.is_empty(),
    };
    let mut launch = configured.launch.clone()?;
    if !configured.replay.stores() || configured.has_mesh() || is_decided {
        let used = configured.store.dir.canonicalize().ok().filter(|_| configured.store.kind == StoreKind::Sled);
        let (folder, _) = locate(&launch).ok()?;
        let is_unused = persistence::holds_store(&folder) && folder.canonicalize().ok() != used;
        return is_unused.then_some(Launch { unused_store: Some(folder), ..launch });
    }
    let default = |path, value: &str| Flag {
        name: configured.replay.flag().unwrap_or_default(),
        path,
        raw: Raw::Word(value.to_owned()),
    };
    launch.defaults.retain(|flag| flag.path != "store.kind");
    match create_folder(&launch) {
        Ok(folder) => launch.defaults.push(default("store.dir", &folder)),
        Err(error) => {
            launch.defaults.push(default("store.kind", "memory"));
            launch.store_problem = Some(format!("{error:#}"));
        }
    }
    Some(launch)
}

/// The private folder that belongs to the application's directory, command and `PORT`, and that directory.
fn locate(launch: &Launch) -> anyhow::Result<(PathBuf, OsString)> {
    let absolute = |path: &PathBuf| path.is_absolute();
    let in_home = || Some(env::home_dir().filter(absolute)?.join(".local/state"));
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(absolute).or_else(in_home);
    let (state, current) = (state.context("neither XDG_STATE_HOME nor HOME is set")?, env::current_dir()?);
    ensure!(!is_inside(&state, &current), "{} is inside the application's folder", state.display());

    let followed = directory::choose(&current, env::var_os("PWD").map(PathBuf::from), &directory::aliases(&current));
    let (followed, port) = (followed.into_os_string(), env::var_os("PORT").unwrap_or_default());
    let parts = [&followed, &port, &launch.program].into_iter().chain(&launch.arguments);
    Ok((state.join(folder_name(parts)), followed))
}

fn folder_name<'a>(parts: impl Iterator<Item = &'a OsString>) -> String {
    format!("starling/{:016x}", xxh3_64(&Vec::from_iter(parts.map(|part| part.as_encoded_bytes())).join(&0)))
}

fn create_folder(launch: &Launch) -> anyhow::Result<String> {
    let (folder, followed) = locate(launch)?;
    let name = folder.to_str().context("the name of the folder for state is not UTF-8")?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    // The file proves that the folder is writable, and shows an operator which application it belongs to.
    let written = created.and_then(|()| fs::write(folder.join("application"), followed.as_encoded_bytes()));
    written.with_context(|| format!("cannot write to {name}"))?;
    ensure!(!persistence::is_in_use(&folder)?, "another instance uses {name}");
    Ok(name.to_owned())
}

/// Whether a path, which need not exist, is inside a resolved folder other than the root.
fn is_inside(path: &Path, folder: &Path) -> bool {
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    folder.parent().is_some() && existing.is_some_and(|existing| existing.starts_with(folder))
}

/// Logs what is stored where, and protects a store that lies in the application's folder.
pub(super) fn report(config: &NodeConfig) {
    let (store, replay) = (&config.store, &config.replay);
    if let Some(problem) = config.launch.as_ref().and_then(|launch| launch.store_problem.as_ref()) {
        tracing::warn!("the history has no folder of its own: {problem}; set STARLING_STORE__DIR");
    }
    if let Some(folder) = config.launch.as_ref().and_then(|launch| launch.unused_store.as_ref()) {
        tracing::warn!(
            "the events of an earlier start with --replay or --retain remain in {}, where they neither expire nor can be erased: \
             delete that folder",
            folder.display()
        );
    }
    if replay.stores() {
        let place = match store.kind {
            StoreKind::Sled => store.dir.display().to_string(),
            StoreKind::Memory if config.has_mesh() => {
                "the cluster's memory, and ends with its last instance".to_owned()
            }
            StoreKind::Memory => "memory, and ends with this instance".to_owned(),
        };
        let quoted = |names: &[String]| Vec::from_iter(names.iter().map(|name| format!("{name:?}"))).join(", ");
        let (last, ttl) = (replay.last, humantime::format_duration(replay.ttl));
        if replay.is_on() {
            let names = quoted(&replay.events);
            tracing::info!("replaying {names}: the last {last} events of a room, for {ttl}; the history is in {place}");
        }
        if !replay.retain.is_empty() {
            let names = quoted(&replay.retain);
            tracing::info!(
                "retaining {names}: the newest event of each in a room, for {ttl}; the history is in {place}"
            );
        }
    }
    if store.kind == StoreKind::Sled && !config.origins.contains_key("store.dir") {
        tracing::warn!(
            "the store is in the application's folder, from which a static file server would serve its messages: set \
             store.dir to another folder than {}",
            store.dir.display()
        );
        // `git add .` would take its sessions and messages.
        if let Err(error) = git_ignore::add(&store.dir, "/*\n") {
            tracing::warn!(%error, "cannot hide the data directory from Git");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_keeps_the_folder_that_version_0_6_0_gave_it() {
        let parts = ["/usr", "3000", "node", "server.js"].map(OsString::from);
        assert_eq!(folder_name(parts.iter()), "starling/79d4a1215fb82c22");
    }
}
