//! Chooses where `starling start` keeps its store, unless the operator has configured that. The *private folder* is a
//! folder for the application's directory and port, in one of the user's directories for state.
//!
//! | Condition | Store | If the private folder is unavailable |
//! |---|---|---|
//! | History is on, or a setting needs a disk | The private folder | The start is refused |
//! | There is a configuration file, or an earlier start left unexpired events | The private folder | Memory |
//! | Otherwise | Memory | Memory |
//!
//! Invariant: a folder is deleted only if no process uses it, and all its events have expired.

mod application;
mod choice;

use std::{fs, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};

use self::{
    application::{Application, Found},
    choice::Choice,
};
use crate::{
    config::{
        Code, Launch, NodeConfig, Problem, StoreKind,
        commands::{START, flag},
    },
    files::{private_store::PrivateStore, state_root::StateRoot},
    runtime::clock,
    state::{
        idle_store::{has_events, has_restrictions, has_revocations, may_have_events},
        settings::Settings,
    },
};

const REMEDY: &str = "set STARLING_STORE__DIR (store.dir) to a folder of this instance, or STARLING_STORE__KIND=memory \
    (store.kind = \"memory\") if the history may end with the last instance";

/// Chooses where the store is kept, and adds that to the defaults in `launch`. `configured` is the configuration that
/// was loaded with `launch`.
pub(super) fn place(configured: &NodeConfig, launch: &mut Launch) -> Result<(), Problem> {
    let (store, is_set) = (&configured.store, |path| configured.is_set_by_operator(path));
    let has_disk = store.kind == StoreKind::Sled;
    let is_decided = if has_disk { is_set("store.dir") } else { is_set("store.kind") || is_set("store.dir") };
    if has_disk && !is_decided && persistence::holds_store(&store.dir) {
        let text = format!("{} has a store, and the application may serve that folder to anyone", store.dir.display());
        let remedy = "move it out of the application's folder, and name its place in store.dir or STARLING_STORE__DIR";
        return Err(Problem::new(Code::Unsafe, text).hint(remedy));
    }
    let application = Application::of(launch)
        .map_err(|error| Problem::new(Code::Value, format!("cannot read the working directory: {error}")))?;
    let roots = StateRoot::all(application.resolved());
    let mut found = application.find_folders(&roots);
    found.retain(|it| !has_disk || it.folder.path().canonicalize().ok() != store.dir.canonicalize().ok());
    let is_needed = configured.has_history() || is_set("store.kind") || !store.sync_namespaces.is_empty();
    let wants_folder = !is_decided && (is_needed || has_disk);

    let choice = Choice::new(&application, configured, &found);
    let chosen = choice.folder(wants_folder && configured.has_history());
    for it in &found {
        let is_chosen = chosen.is_some_and(|chosen| chosen.folder == it.folder);
        let is_related = choice.is_related(it);
        if is_related && !(is_chosen && wants_folder) && delete_if_expired(&it.folder) {
            launch.store.deleted.push(it.folder.path().to_owned());
        } else if !is_chosen {
            launch.store.others.push(it.folder.clone());
            launch.store.siblings.extend(is_related.then(|| it.folder.clone()));
        }
    }
    let with_events = chosen.map(|it| &it.folder).filter(|folder| may_have_events(folder));
    if wants_folder || (with_events.is_some() && !is_decided) {
        match claim(&application, &roots, chosen, configured, launch) {
            Ok(()) => return Ok(()),
            Err(why) if is_needed => {
                return Err(Problem::new(Code::Conflict, format!("the store has no folder: {why:#}")).hint(REMEDY));
            }
            Err(why) => launch.store.problem = Some(format!("{why:#}")),
        }
        set_default(launch, "store.kind", "memory");
    }
    launch.store.unused = with_events.map(|folder| folder.path().to_owned());
    Ok(())
}

/// Claims the `chosen` folder or a new one for the store, and sets the defaults in `launch` to use it.
fn claim(
    application: &Application,
    roots: &[StateRoot],
    chosen: Option<&Found>,
    configured: &NodeConfig,
    launch: &mut Launch,
) -> anyhow::Result<()> {
    let owner = application.as_owner(chosen)?;
    let root = StateRoot::first_writable(roots);
    // A folder gives way to a better directory once its events have expired. Without history, it holds only recoverable
    // sessions, whose age is unknown.
    let stays = |Found { folder, .. }: &&Found| {
        let has_better = root.as_ref().is_ok_and(|root| !root.contains(folder));
        let is_spent = || !may_have_events(folder) && !folder.is_in_use() && !has_restrictions(folder);
        !(has_better && configured.has_history() && is_spent())
    };
    let kept = chosen.filter(stays);
    let folder = match kept {
        Some(found) => found.folder.clone(),
        None => root?.folder(&application.folder_name(&owner)),
    };
    let name = folder.path().to_str().context("the name of the folder for state is not UTF-8")?;
    ensure!(!folder.is_in_use(), "another instance uses {name}");
    let mut record = folder.record();
    if configured.secret().is_some() {
        let earlier = std::mem::replace(&mut record.cluster, configured.cluster_marks());
        // The folder belongs to this cluster if a seed address or a secret matches what the folder has recorded.
        // The operator can therefore change the seeds or the secret, but not both at once.
        let is_same = earlier.is_empty() || earlier.iter().any(|it| record.cluster.contains(it));
        ensure!(is_same || !has_events(&folder), "{name} belongs to a cluster with another name and another secret");
    }
    let mut ttl = record.ttl;
    let mut earlier_ttl = Duration::ZERO;
    if configured.has_history() {
        ttl = history_ttl(configured);
        record.expiry = None;
    } else {
        record.expiry = folder.expiry();
        if record.expiry.is_some_and(|expiry| expiry > now()) {
            earlier_ttl = ttl;
        }
    }
    // A member of a cluster needs its store at once, to exchange it with its peers.
    let is_tentative = kept.is_some_and(|it| !it.is_of_same_start) && !configured.has_mesh();
    let claim = folder.claim(owner, record, ttl, is_tentative).with_context(|| format!("cannot write to {name}"))?;
    set_default(launch, "store.kind", "sled");
    set_default(launch, "store.dir", name);
    launch.store.others.retain(|other| *other != folder);
    launch.store.siblings.retain(|other| *other != folder);
    launch.store.private = Some(Arc::new(claim));
    launch.store.earlier_ttl = earlier_ttl;
    Ok(())
}

fn set_default(launch: &mut Launch, path: &'static str, value: &str) {
    launch.defaults.retain(|flag| flag.path != path);
    launch.defaults.push(flag(START, path, value));
}

/// The longest time for which clients can read a stored event.
fn history_ttl(config: &NodeConfig) -> Duration {
    if config.workers.history.is_empty() {
        config.replay.ttl
    } else {
        Settings::new(config.clone()).policy.longest_ttl()
    }
}

fn now() -> Duration {
    Duration::from_millis(clock::wall_ms())
}

/// Deletes an unused store folder whose events have all expired, and returns whether it did. A folder with token
/// revocations stays, because those do not expire with the events.
fn delete_if_expired(folder: &PrivateStore) -> bool {
    folder.expiry().is_some_and(|expiry| expiry <= now())
        && !folder.is_in_use()
        && !has_revocations(folder)
        && fs::remove_dir_all(folder.path()).is_ok()
}
