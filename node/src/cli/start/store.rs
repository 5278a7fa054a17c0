//! Chooses where `starling start` keeps its store, unless the operator has configured that. The *private folder* is a
//! folder for this application and command in the user's state directory.
//!
//! | Condition | Store | If the private folder is unavailable |
//! |---|---|---|
//! | History is on, or a setting needs a disk | The private folder | The start is refused |
//! | There is a configuration file, or an earlier start left unexpired events | The private folder | Memory |
//! | Otherwise | Memory | Memory |
//!
//! Invariant: a folder is deleted only if no process uses it, and all its events have expired.

use std::{env, ffi::OsString, fs, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};

use crate::{
    app::application_directory,
    auth::Revoked,
    config::{
        Code, Launch, NodeConfig, Problem, StoreKind,
        commands::{START, flag},
    },
    files::private_store::{PrivateStore, Record},
    runtime::clock,
    state::{
        idle_store::{has_events, may_have_events},
        replicated_set,
        settings::Settings,
    },
};

const REMEDY: &str = "set STARLING_STORE__DIR (store.dir) to a folder of this instance, or STARLING_STORE__KIND=memory \
    (store.kind = \"memory\") if the history may end with the last instance";

/// The application's default store folder, with the working directory and the `PORT` variable that identify the
/// application.
struct Home {
    folder: PrivateStore,
    directory: PathBuf,
    port_variable: String,
}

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
    let home = Home::find(launch);
    let is_other =
        |folder: &PrivateStore| !has_disk || folder.path().canonicalize().ok() != store.dir.canonicalize().ok();
    let is_needed = configured.has_history() || is_set("store.kind") || !store.sync_namespaces.is_empty();
    let wants_folder = !is_decided && (is_needed || has_disk);
    let mut has_own_events = false;
    if let Ok(Home { folder, directory, port_variable }) = &home {
        let siblings = Vec::from_iter(folder.siblings(directory, port_variable).into_iter().filter(is_other));
        let own = Some(folder).filter(|folder| !wants_folder && is_other(folder));
        let path = |folder: &PrivateStore| folder.path().to_owned();
        launch.store.deleted = siblings.iter().chain(own).filter(|it| delete_if_expired(it)).map(path).collect();
        launch.store.siblings = siblings;
        has_own_events = is_other(folder) && may_have_events(folder);
    }
    if wants_folder || (has_own_events && !is_decided) {
        let claimed = home.as_ref().map_err(|why| format!("{why:#}"));
        match claimed.and_then(|home| home.claim(configured, launch).map_err(|why| format!("{why:#}"))) {
            Ok(()) => return Ok(()),
            Err(why) if is_needed => {
                return Err(Problem::new(Code::Conflict, format!("the store has no folder: {why}")).hint(REMEDY));
            }
            Err(why) => launch.store.problem = Some(why),
        }
        set_default(launch, "store.kind", "memory");
    }
    launch.store.unused = home.ok().filter(|_| has_own_events).map(|home| home.folder.path().to_owned());
    Ok(())
}

impl Home {
    fn find(launch: &Launch) -> anyhow::Result<Home> {
        let absolute = |path: &PathBuf| path.is_absolute();
        let in_home = || Some(env::home_dir().filter(absolute)?.join(".local/state"));
        let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(absolute).or_else(in_home);
        let (state, current) = (state.context("neither XDG_STATE_HOME nor HOME is set")?, env::current_dir()?);
        let directory = OsString::from(application_directory(&current));
        let port = env::var_os("PORT").unwrap_or_default();
        let identity = [&directory, &port, &launch.program].into_iter().chain(&launch.arguments);
        let folder = PrivateStore::locate(&state, &current, identity)?;
        Ok(Home { folder, directory: directory.into(), port_variable: port.to_string_lossy().into_owned() })
    }

    /// Claims this folder for the store, and sets the defaults in `launch` to use it.
    fn claim(&self, configured: &NodeConfig, launch: &mut Launch) -> anyhow::Result<()> {
        let (folder, earlier) = (&self.folder, self.folder.record());
        let name = folder.path().to_str().context("the name of the folder for state is not UTF-8")?;
        ensure!(!folder.is_in_use(), "another instance uses {name}");
        let mut record = Record { port_variable: Some(self.port_variable.clone()), ..earlier.clone() };
        if let Some(secret) = configured.secret() {
            record.cluster = configured.cluster.seeds.iter().cloned().chain(secret.fingerprints()).collect();
            // The folder belongs to this cluster if a seed address or a secret matches what the folder has recorded.
            // The operator can therefore change the seeds or the secret, but not both at once.
            let is_same = earlier.cluster.is_empty() || earlier.cluster.iter().any(|it| record.cluster.contains(it));
            ensure!(is_same || !has_events(folder), "{name} belongs to a cluster with another name and another secret");
        }
        let (mut ttl, mut earlier_ttl) = (earlier.ttl, Duration::ZERO);
        if configured.has_history() {
            (ttl, record.expiry) = (history_ttl(configured), None);
            let is_new_command = earlier.ports.is_empty() && (earlier.port_variable.is_some() || earlier.ttl.is_zero());
            if is_new_command {
                launch.store.left_behind = launch.store.siblings.iter().find(|it| has_events(it)).cloned();
            }
        } else {
            record.expiry = folder.expiry();
            if record.expiry.is_some_and(|expiry| expiry > now()) {
                earlier_ttl = ttl;
            }
        }
        let claim = folder.claim(&self.directory, record, ttl).with_context(|| format!("cannot write to {name}"))?;
        set_default(launch, "store.kind", "sled");
        set_default(launch, "store.dir", name);
        (launch.store.private, launch.store.earlier_ttl) = (Some(Arc::new(claim)), earlier_ttl);
        Ok(())
    }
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
        && !replicated_set::file(folder.path(), Revoked::KIND).exists()
        && fs::remove_dir_all(folder.path()).is_ok()
}
