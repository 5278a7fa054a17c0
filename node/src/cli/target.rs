//! Finds the application that a command is meant for, through the Unix sockets of this machine's supervisors.
//!
//! Any user can open such a socket and name any folder. So the applications of the caller, of root and of the folder's
//! owner come first, and another one gets a key or the environment only if its port was given.

use std::{
    env,
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::join_all;
use rustix::process::geteuid;
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
    runtime::Runtime,
    time::{error::Elapsed, timeout},
};

use crate::{
    platform, runtime,
    state::reloads::{CURRENT_LINK, Description, Folders, Update, UpdateReply},
};

const DEFAULT_ADMIN_PORT: u16 = 3001;
const LINE_BYTES_MAX: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(3);
/// A folder with one of these is a project of its own, and does not belong to an application above it.
const PROJECT_FILES: [&str; 4] = ["package.json", "pyproject.toml", "requirements.txt", ".git"];

/// A running supervisor.
struct Application {
    description: Description,
    user: u32,
    stream: BufReader<UnixStream>,
}

/// An admin port, and the key that its supervisor has passed to this user.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) key: Option<String>,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.address)
    }
}

pub(super) struct Target {
    admin: String,
    /// The local application that this command addresses. `None` for a node on another machine.
    application: Option<Application>,
    /// A symbolic link that has been moved from the application's running release to a new one, and that the supervisor
    /// does not follow by itself.
    moved_link: Option<PathBuf>,
    /// Whether the caller has named the application, or it is the only one in the caller's folder.
    is_certain: bool,
    runtime: Runtime,
}

impl Target {
    pub(super) fn find(admin: Option<String>, port: Option<u16>, has_secrets: bool) -> anyhow::Result<Target> {
        let (runtime, caller) = (runtime::single_threaded()?, Caller::of_process());
        let running = runtime.block_on(join_all(platform::local_sockets().into_iter().map(connect)));
        let has_silent = running.iter().flatten().any(|it| it.as_ref().is_err_and(|user| caller.trusts(*user)));
        let mut found: Vec<Application> = running.into_iter().flatten().flatten().collect();
        let nearest = found.iter().filter_map(|it| caller.distance(&it.description.folders)).min();
        let is_named = admin.is_some() || port.is_some();
        ensure!(
            is_named || nearest.is_some() || !has_silent,
            "a `starling start` of this machine does not respond, and may be that of this folder: use --port or --admin"
        );
        found.retain(|Application { description, .. }| match (&admin, port) {
            (Some(admin), _) => is_address_of(admin, description.admin),
            (None, Some(port)) => description.port == port || description.own_ports.contains(&port),
            (None, None) if nearest.is_some() => caller.distance(&description.folders) == nearest,
            (None, None) => description.admin == (Ipv4Addr::LOCALHOST, DEFAULT_ADMIN_PORT).into(),
        });
        prefer(&mut found, |it| caller.trusts(it.user));
        let is_certain = is_named || (nearest.is_some() && found.len() == 1);
        prefer(&mut found, |it| !is_named && it.description.admin.port() == DEFAULT_ADMIN_PORT);
        if found.len() > 1 && admin.is_none() {
            let ports: Vec<String> = found.iter().map(|it| it.description.port.to_string()).collect();
            bail!("several applications match, on the ports {}: select one with --port or --admin", ports.join(", "));
        }
        let application = found.pop().filter(|_| found.is_empty());
        let default = SocketAddr::from((Ipv4Addr::LOCALHOST, port.map_or(DEFAULT_ADMIN_PORT, |it| it.wrapping_add(1))));
        let address = application.as_ref().map_or(default, |it| it.description.admin);
        if let Some(Application { user, .. }) = application.as_ref().filter(|it| !caller.trusts(it.user)) {
            let is_safe = admin.is_some() || address == default || (!has_secrets && address.ip().is_loopback());
            ensure!(is_safe, "the application runs as user {user}: confirm it with --admin {address}");
        }
        // A folder in which an application runs is no release of another.
        let moved_link = application
            .as_ref()
            .filter(|_| nearest != Some(0))
            .and_then(|it| caller.moved_link(&it.description.folders));
        let admin = admin.unwrap_or_else(|| format!("http://{address}"));
        Ok(Target { admin, application, moved_link, is_certain, runtime })
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        let key = self.application.as_ref().and_then(|it| it.description.key.clone());
        Endpoint { address: self.admin.clone(), key }
    }

    /// Sends the `variables`, and the caller's link if that leads to a new release. `None` if there is neither.
    pub(super) fn send_update(
        self,
        variables: Option<Vec<(OsString, OsString)>>,
    ) -> anyhow::Result<Option<UpdateReply>> {
        ensure!(
            self.is_certain || variables.is_none(),
            "--update-env found no single running application in this folder: select one with --port or --admin"
        );
        let directory = self.moved_link;
        let what = match &directory {
            Some(link) => format!("following the link {}", link.display()),
            None if variables.is_some() => "--update-env".to_owned(),
            None => return Ok(None),
        };
        let Some(Application { user, mut stream, .. }) = self.application else {
            bail!("{what} needs `starling start` on this machine, which {} is not", self.admin);
        };
        ensure!([0, user].contains(&geteuid().as_raw()), "{what} needs the application's user ({user}), or root");
        let sent = self.runtime.block_on(async {
            timeout(TIMEOUT, stream.write_all(&serde_json::to_vec(&Update { directory, variables })?)).await??;
            stream.shutdown().await?;
            receive(&mut stream).await
        });
        sent.map(Some).with_context(|| format!("{what} failed"))
    }
}

/// The applications that run in the caller's folder, ordered by their ports.
pub(super) fn all_in_folder() -> Vec<Description> {
    let (Ok(runtime), caller) = (runtime::single_threaded(), Caller::of_process()) else { return Vec::new() };
    let running = runtime.block_on(join_all(platform::local_sockets().into_iter().map(connect)));
    let mut found = Vec::new();
    for Application { description, user, .. } in running.into_iter().flatten().flatten() {
        if caller.trusts(user) {
            found.push(description);
        } else if description.admin.ip().is_loopback() {
            // Another user must not choose the files and hosts that the caller opens.
            found.push(Description { outline: None, ..description });
        }
    }
    let nearest = found.iter().filter_map(|it| caller.distance(&it.folders)).min();
    found.retain(|it| nearest.is_some() && caller.distance(&it.folders) == nearest);
    found.sort_by_key(|it| it.port);
    found
}

/// Keeps only the applications with `property`, if there are any.
fn prefer(applications: &mut Vec<Application>, property: impl Fn(&Application) -> bool) {
    if applications.iter().any(&property) {
        applications.retain(property);
    }
}

fn is_address_of(url: &str, admin: SocketAddr) -> bool {
    let authority = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
    authority.parse() == Ok(admin) || (admin.ip().is_loopback() && authority == format!("localhost:{}", admin.port()))
}

/// `None` if the supervisor has ended. The error is the user of one that does not respond.
async fn connect(socket: PathBuf) -> Option<Result<Application, u32>> {
    let mut stream = BufReader::new(UnixStream::connect(socket).await.ok()?);
    let user = stream.get_ref().peer_cred().ok()?.uid();
    match receive(&mut stream).await {
        Ok(description) => Some(Ok(Application { description, user, stream })),
        Err(error) => error.is::<Elapsed>().then_some(Err(user)),
    }
}

async fn receive<T: DeserializeOwned>(stream: &mut BufReader<UnixStream>) -> anyhow::Result<T> {
    let mut line = Vec::new();
    timeout(TIMEOUT, stream.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)).await??;
    Ok(serde_json::from_slice(&line)?)
}

/// The folder in which the command runs.
struct Caller {
    resolved: PathBuf,
    /// Its name in the shell.
    named: Option<PathBuf>,
}

impl Caller {
    fn of_process() -> Caller {
        let resolved = env::current_dir().unwrap_or_default();
        let named = env::var_os("PWD").map(PathBuf::from).filter(|it| it.is_absolute() && leads_to(it, &resolved));
        Caller { resolved, named }
    }

    fn trusts(&self, user: u32) -> bool {
        [0, geteuid().as_raw()].contains(&user) || self.resolved.metadata().is_ok_and(|folder| folder.uid() == user)
    }

    /// How many levels the caller is below a folder of the application. A link that has been moved counts least.
    fn distance(&self, folders: &Folders) -> Option<usize> {
        let link = folders.followed.ancestors().find(|path| path.ends_with(CURRENT_LINK));
        let own = [Some(&*folders.followed), Some(&*folders.running), link.and_then(Path::parent)];
        for (distance, folder) in self.resolved.ancestors().enumerate() {
            // A service without a directory of its own runs in the root, which is above every folder.
            let counts = distance == 0 || folder.parent().is_some();
            if counts && own.iter().flatten().any(|path| leads_to(path, folder)) {
                return Some(distance);
            }
            if PROJECT_FILES.iter().any(|name| folder.join(name).exists()) {
                break;
            }
        }
        self.moved_link(folders).map(|_| usize::MAX)
    }

    /// The link that has been moved from the application's folder to the caller's, unless the supervisor follows it.
    fn moved_link(&self, folders: &Folders) -> Option<PathBuf> {
        // The supervisor finds no link that lies apart from the releases.
        let is_sibling = folders.followed == folders.running
            && self
                .resolved
                .parent()
                .is_some_and(|it| it.ends_with("releases") && Some(it) == folders.running.parent());
        let named = self.named.iter().filter(|it| is_sibling && it.ends_with(CURRENT_LINK) && it.is_symlink());
        let link = folders.aliases.iter().chain(named).find(|link| leads_to(link, &self.resolved));
        link.filter(|_| self.resolved != folders.running && !leads_to(&folders.followed, &self.resolved)).cloned()
    }
}

fn leads_to(path: &Path, folder: &Path) -> bool {
    path.canonicalize().is_ok_and(|resolved| resolved == folder)
}
