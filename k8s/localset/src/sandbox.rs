//! Sets up a pod's sandbox from the inside (mounts, hostname and user), then executes its program.
//!
//! Invariants: it runs in a single-threaded process, in namespaces that `unshare` has just created; afterwards only the
//! host files in [`Spec::mounts`] are reachable; all capabilities are dropped and cannot be regained.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change, mount_remount, unmount,
};
use rustix::process::{Gid, Uid, chdir, pivot_root};
use rustix::thread::{
    CapabilitySet, CapabilitySets, remove_capability_from_bounding_set, set_capabilities, set_no_new_privs,
    set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};
use serde::{Deserialize, Serialize};

/// The device nodes in the container's `/dev` that a server needs.
const DEVICES: [&str; 5] = ["null", "zero", "full", "random", "urandom"];
/// The number of capability bits to drop. Linux defines 41; dropping a higher bit fails harmlessly.
const CAPABILITIES: u32 = 64;

/// The specification of a sandbox.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// The image's root file system, mounted read-only.
    pub(crate) root: PathBuf,
    pub(crate) mounts: Vec<Bind>,
    pub(crate) hostname: String,
    pub(crate) user: User,
    pub(crate) environment: Vec<(String, String)>,
    /// The program and its arguments.
    pub(crate) command: Vec<String>,
    /// The control group that the process joins.
    pub(crate) group: Option<PathBuf>,
}

/// A bind mount of a host file or folder into the pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bind {
    pub(crate) from: PathBuf,
    /// The absolute path inside the pod.
    pub(crate) to: PathBuf,
    pub(crate) read_only: bool,
}

/// A user and its groups as numeric ids, because the image has no user database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
}

impl Spec {
    /// Creates the mount points in the image's root, as a runtime does in a container's writable layer.
    pub(crate) fn prepare(&self) -> Result<()> {
        for folder in ["proc", "dev"] {
            fs::create_dir_all(self.root.join(folder))?;
        }
        for bind in &self.mounts {
            let at = inside(&self.root, &bind.to);
            if bind.from.is_dir() {
                fs::create_dir_all(&at)?;
            } else if !at.exists() {
                at.parent().map_or(Ok(()), fs::create_dir_all)?;
                fs::write(&at, "")?;
            }
        }
        Ok(())
    }
}

/// Sets up the sandbox and executes the pod's program. Returns only on error.
pub(crate) fn enter(file: &Path) -> Result<std::convert::Infallible> {
    let spec: Spec = serde_json::from_slice(&fs::read(file)?).context("cannot parse the pod's specification")?;
    if let Some(group) = &spec.group {
        // Writing 0 moves the writing process, whatever its id outside the namespace is.
        fs::write(group.join("cgroup.procs"), "0").context("cannot join the control group")?;
    }
    rustix::system::sethostname(spec.hostname.as_bytes())?;
    files(&spec).context("cannot set up the pod's mounts")?;
    drop_privileges(&spec.user).context("cannot drop privileges")?;
    let (program, arguments) = spec.command.split_first().context("neither image nor manifest names a program")?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(spec.environment);
    Err(command.exec()).with_context(|| format!("cannot start {program}"))
}

fn files(spec: &Spec) -> Result<()> {
    let none = OsStr::new("none");
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    bind(&spec.root, &spec.root, true)?;
    mount(none, spec.root.join("proc"), OsStr::new("proc"), MountFlags::NOSUID | MountFlags::NODEV, None)?;
    let dev = spec.root.join("dev");
    mount(none, &dev, OsStr::new("tmpfs"), MountFlags::NOSUID, c"mode=755")?;
    for name in DEVICES {
        fs::write(dev.join(name), "")?;
        mount_bind_recursive(Path::new("/dev").join(name), dev.join(name))?;
    }
    for Bind { from, to, read_only } in &spec.mounts {
        bind(from, &inside(&spec.root, to), *read_only).with_context(|| format!("cannot mount {}", to.display()))?;
    }
    // `pivot_root(".", ".")` stacks the old root on the new one, and `unmount` then detaches it.
    chdir(&spec.root)?;
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    chdir("/")?;
    Ok(())
}

fn bind(from: &Path, to: &Path, read_only: bool) -> Result<()> {
    mount_bind_recursive(from, to)?;
    if read_only {
        mount_remount(to, MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID, c"")?;
    }
    Ok(())
}

fn inside(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn drop_privileges(user: &User) -> rustix::io::Result<()> {
    for bit in 0..CAPABILITIES {
        // This fails only for capabilities that the kernel does not define.
        let _ = remove_capability_from_bounding_set(CapabilitySet::from_bits_retain(1 << bit));
    }
    let groups: Vec<Gid> = user.groups.iter().map(|group| Gid::from_raw(*group)).collect();
    set_thread_groups(&groups)?;
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, uid)?;
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    set_no_new_privs(true)
}
