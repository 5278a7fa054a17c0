//! Control groups, through which the kernel enforces a pod's memory limit.
//!
//! Invariants: the kernel kills a pod that exceeds its limit; the node finds the limit at the same path as in a
//! container; clusters in different directories share no group.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tokio::process::Command;

use crate::objects::bytes;
use crate::sandbox::Bind;

const ROOT: &str = "/sys/fs/cgroup";

/// The control group of one pod.
pub(crate) struct Group {
    pub(crate) folder: PathBuf,
    /// The path at which the container sees the group.
    mount_path: PathBuf,
}

impl Group {
    /// The mount that shows the container only its own control group.
    pub(crate) fn bind(&self) -> Bind {
        Bind { from: self.folder.clone(), to: self.mount_path.clone(), read_only: true }
    }

    /// A command that allocates memory in the group until the kernel kills it.
    pub(crate) fn filler(&self) -> Command {
        let mut command = Command::new("sh");
        // `tail` buffers the endless line that it reads from `/dev/zero`.
        command.args(["-c", "echo 0 > \"$0\" && exec tail /dev/zero"]).arg(self.folder.join("cgroup.procs"));
        command
    }

    /// The number of processes in the group that the OOM killer has killed.
    pub(crate) fn kills(&self) -> Result<u64> {
        let read = |file: &str| fs::read_to_string(self.folder.join(file));
        // The first file is that of cgroup v1, the second that of v2.
        let text = read("memory.oom_control").or_else(|_| read("memory.events"))?;
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
        count.context("this kernel does not count OOM kills")
    }

    /// Removes the group, which must be empty, and the cluster's parent group if this was its last child.
    pub(crate) fn remove(&self) {
        // Failure is harmless: a leftover group is empty, and the next pod of this name reuses it.
        let _ = fs::remove_dir(&self.folder);
        let _ = self.folder.parent().map(fs::remove_dir);
    }
}

/// Creates a group with this memory limit for a pod of the cluster in directory `cluster`; `None` without a limit.
///
/// # Errors
/// The machine's control groups cannot be written.
pub(crate) fn limit(cluster: &Path, pod: &str, memory: Option<&str>) -> Result<Option<Group>> {
    let Some(memory) = memory else { return Ok(None) };
    let memory = bytes(memory).with_context(|| format!("`{memory}` is not a memory quantity"))?;
    let mut hasher = DefaultHasher::new();
    cluster.hash(&mut hasher);
    let pod = Path::new(&format!("localset-{:08x}", hasher.finish() >> 32)).join(pod);
    limit_in(Path::new(ROOT), &pod, memory).map(Some).context("control groups cannot be written here")
}

fn limit_in(root: &Path, pod: &Path, memory: u64) -> Result<Group> {
    // Version 1 has a hierarchy for each kind of limit, version 2 one for all.
    let first = root.join("memory");
    let (hierarchy, file, mount_path) = if first.is_dir() {
        (first.clone(), "memory.limit_in_bytes", first)
    } else {
        fs::write(root.join("cgroup.subtree_control"), "+memory")?;
        (root.to_owned(), "memory.max", root.to_owned())
    };
    let folder = hierarchy.join(pod);
    let all = folder.parent().context("a pod's group is in that of its cluster")?;
    fs::create_dir_all(all)?;
    if file == "memory.max" {
        fs::write(all.join("cgroup.subtree_control"), "+memory")?;
    }
    fs::create_dir_all(&folder)?;
    fs::write(folder.join(file), memory.to_string())?;
    Ok(Group { folder, mount_path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_written_for_both_versions_of_control_groups() {
        for (first, limit) in [(true, "memory/all/a/memory.limit_in_bytes"), (false, "all/a/memory.max")] {
            let root = tempfile::tempdir().unwrap();
            if first {
                fs::create_dir(root.path().join("memory")).unwrap();
            }
            limit_in(root.path(), Path::new("all/a"), 1024).unwrap();
            assert_eq!(fs::read_to_string(root.path().join(limit)).unwrap(), "1024");
        }
    }
}
