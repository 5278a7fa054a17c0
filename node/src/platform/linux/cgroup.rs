//! Reads the memory limit, the memory use and the CPU quota of this process from cgroups, version 1 or 2.
//!
//! `/proc/self/cgroup` names the process's group in each hierarchy. `/proc/self/mountinfo` shows where a hierarchy is
//! mounted and which group is at the top of that mount. In a container this is usually the container's own group.
//!
//! Invariants:
//! - The lowest limit among the process's group and its visible ancestors applies.
//! - A file that is missing or malformed means no limit.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

use crate::platform::ResourceLimits;

/// Version 1 reports at least this value if memory is not limited. The exact value depends on the page size.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// Reads the limits from the file system at `root`.
pub(super) fn limits(root: &Path) -> ResourceLimits {
    let lowest = |controller: &str, limit: fn(&Path) -> Option<u64>| {
        folders(root, controller)?.iter().filter_map(|group| limit(group)).min()
    };
    ResourceLimits { memory_bytes: lowest("memory", memory_bytes), millicores: lowest("cpu", millicores) }
}

/// The folder and the limit of each group that limits this process's memory.
pub(super) fn memory_groups(root: &Path) -> Option<Vec<(PathBuf, u64)>> {
    let groups = folders(root, "memory")?.into_iter();
    Some(groups.filter_map(|group| memory_bytes(&group).map(|limit| (group, limit))).collect())
}

/// The memory of a group's processes that the kernel cannot reclaim.
pub(super) fn used_bytes(group: &Path) -> Option<u64> {
    let stat = fs::read_to_string(group.join("memory.stat")).ok()?;
    let sum = |names: &[&str]| -> u64 {
        let fields = stat.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| names.contains(name));
        fields.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
    };
    Some(match number(&group.join("memory.current")) {
        Some(current) => current.saturating_sub(sum(&["active_file", "inactive_file", "slab_reclaimable"])),
        // Version 1 does not show which part of the kernel's memory is a cache.
        None => sum(&["total_rss", "total_shmem"]),
    })
}

/// The folders of the process's group and of its visible ancestors, in the hierarchy that has `controller`.
fn folders(root: &Path, controller: &str) -> Option<Vec<PathBuf>> {
    // Paths of unrelated mounts need not be UTF-8.
    let read = |file: &str| String::from_utf8_lossy(&fs::read(root.join(file)).unwrap_or_default()).into_owned();
    let (mount_point, group) = locate(controller, &read("proc/self/cgroup"), &read("proc/self/mountinfo"))?;
    let top = root.join(mount_point.strip_prefix("/").ok()?);
    Some(group.ancestors().map(|group| top.join(group)).collect())
}

/// The mount point of the hierarchy that has `controller`, and the path of the process's group below it.
fn locate(controller: &str, groups: &str, mounts: &str) -> Option<(PathBuf, PathBuf)> {
    let has_controller = |list: &str| list.split(',').any(|name| name == controller);
    // A line is ID:CONTROLLERS:PATH. Version 2 lists no controllers, and has those that version 1 does not use.
    let entries = || groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let version_1 = entries().find(|(controllers, _)| has_controller(controllers));
    let (_, group) = version_1.or_else(|| entries().find(|(controllers, _)| controllers.is_empty()))?;
    // A later mount hides an earlier one.
    mounts.lines().rev().filter_map(Mount::parse).find_map(|mount| {
        let matches = match version_1 {
            Some(_) => mount.kind == "cgroup" && has_controller(mount.options),
            None => mount.kind == "cgroup2",
        };
        matches.then(|| Some((unescape(mount.point), below(Path::new(group), &unescape(mount.top))?)))?
    })
}

/// The path of `group` relative to `top`; `None` if `top` is not the group or an ancestor of it.
fn below(group: &Path, top: &Path) -> Option<PathBuf> {
    let leaves_namespace = |path: &Path| path.components().any(|part| part == Component::ParentDir);
    match group.strip_prefix(top) {
        Ok(relative) => (!leaves_namespace(relative)).then(|| relative.to_owned()),
        // The mount is older than the cgroup namespace. Its top is an ancestor, but the path down from it is hidden.
        Err(_) => (top.ends_with("..") && !leaves_namespace(group)).then(PathBuf::new),
    }
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    /// The directory of the file system that appears at the mount point.
    top: &'a str,
    point: &'a str,
    kind: &'a str,
    /// The options of the file system. For version 1 they include the controllers.
    options: &'a str,
}

impl Mount<'_> {
    fn parse(line: &str) -> Option<Mount<'_>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
        Some(Mount {
            top: mount.nth(3)?,
            point: mount.next()?,
            kind: file_system.next()?,
            options: file_system.nth(1)?,
        })
    }
}

/// Decodes the octal escapes of a path in `mountinfo`.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The memory limit of one group. Version 2 writes `max` for no limit. Above `memory.high`, the kernel throttles the
/// group's processes almost to a halt, so that counts as a limit too.
fn memory_bytes(group: &Path) -> Option<u64> {
    let version_1 = || {
        let own = number(&group.join("memory.limit_in_bytes"))?;
        // This field includes the ancestors that a container cannot see.
        let stat = fs::read_to_string(group.join("memory.stat")).unwrap_or_default();
        let inherited = stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
        Some(own.min(inherited.unwrap_or(u64::MAX)))
    };
    let version_2 = ["memory.max", "memory.high"].into_iter().filter_map(|file| number(&group.join(file))).min();
    version_2.or_else(version_1).filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// The CPU quota of one group. For no quota, version 2 writes `max` and version 1 writes `-1`.
fn millicores(group: &Path) -> Option<u64> {
    let (quota, period): (u64, u64) = match fs::read_to_string(group.join("cpu.max")) {
        Ok(text) => {
            let (quota, period) = text.trim().split_once(' ')?;
            (quota.parse().ok()?, period.parse().ok()?)
        }
        Err(_) => (number(&group.join("cpu.cfs_quota_us"))?, number(&group.join("cpu.cfs_period_us"))?),
    };
    quota.saturating_mul(1_000).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const NO_LIMIT: &str = "9223372036854771712";

    /// The memory limit and CPU quota in a tree. `files` are relative to `/sys/fs/cgroup`.
    fn read(groups: &str, mounts: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<u64>) {
        let root = tempfile::tempdir().unwrap();
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write(root.path().join("proc/self/cgroup"), groups);
        write(root.path().join("proc/self/mountinfo"), &format!("21 1 8:1 / / rw - ext4 /dev/sda1 rw\n{mounts}"));
        files.iter().for_each(|(path, text)| write(root.path().join("sys/fs/cgroup").join(path), text));
        let ResourceLimits { memory_bytes, millicores } = limits(root.path());
        (memory_bytes, millicores)
    }

    fn version_2(top: &str) -> String {
        format!("30 21 0:26 {top} /sys/fs/cgroup ro,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n")
    }

    /// The mounts of systemd's hybrid layout, in which version 2 has no controllers.
    fn version_1(top: &str) -> String {
        let mount = |name| format!("31 21 0:27 {top} /sys/fs/cgroup/{name} ro master:9 - cgroup cgroup rw,{name}\n");
        ["memory", "cpu,cpuacct", "cpuset"].map(mount).concat()
            + "35 21 0:31 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"
    }

    #[test]
    fn cached_files_do_not_count_as_used_in_either_version() {
        let group = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(group.path().join(name), text).unwrap();
        write("memory.stat", "rss 1\ntotal_cache 900\ntotal_rss 100\ntotal_rss_huge 50\ntotal_shmem 20\n");
        assert_eq!(used_bytes(group.path()), Some(120));
        write("memory.stat", "anon 100\nfile 820\ninactive_file 500\nactive_file 300\nslab_reclaimable 50\n");
        write("memory.current", "1000\n");
        assert_eq!(used_bytes(group.path()), Some(150));
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_applies_in_version_2() {
        let files = [
            ("pods/memory.max", "4294967296"),
            ("pods/a/memory.max", "1073741824"),
            ("pods/a/app/memory.max", "max"),
            ("pods/a/cpu.max", "400000 100000"),
            ("pods/a/app/cpu.max", "75000 50000"),
            ("pods/b/memory.max", "4096"),
        ];
        assert_eq!(read("0::/pods/a/app", &version_2("/"), &files), (Some(GIB), Some(1_500)));
        assert_eq!(read("0::/pods", &version_2("/"), &files), (Some(4 * GIB), None));
        assert_eq!(read("0::/", &version_2("/"), &files), (None, None));
    }

    #[test]
    fn the_lower_of_memory_high_and_memory_max_applies() {
        let (low, high) = ("1073741824", "4294967296");
        for (throttled, killed) in [(low, "max"), (low, high), (high, low), ("max", low)] {
            let files = [("a/memory.high", throttled), ("a/memory.max", killed)];
            assert_eq!(read("0::/a/app", &version_2("/"), &files).0, Some(GIB), "{throttled} {killed}");
        }
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_applies_in_version_1() {
        let files = [
            ("memory/memory.limit_in_bytes", NO_LIMIT),
            ("memory/a/memory.limit_in_bytes", "1073741824"),
            ("memory/a/x:y/memory.limit_in_bytes", NO_LIMIT),
            ("cpu,cpuacct/cpu.cfs_quota_us", "-1"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000"),
            ("cpu,cpuacct/b/cpu.cfs_quota_us", "50000"),
            ("cpu,cpuacct/b/cpu.cfs_period_us", "100000"),
        ];
        let groups = "5:cpuset:/\n4:memory:/a/x:y\n2:cpu,cpuacct:/b\n1:name=systemd:/c\n0::/c";
        assert_eq!(read(groups, &version_1("/"), &files), (Some(GIB), Some(500)));
        assert_eq!(read("4:memory:/\n2:cpu,cpuacct:/\n0::/", &version_1("/"), &files), (None, None));
    }

    #[test]
    fn a_container_has_its_own_group_at_the_mount_point() {
        let files = [("memory.max", "1073741824"), ("cpu.max", "200000 100000"), ("init/memory.max", "4096")];
        assert_eq!(read("0::/", &version_2("/"), &files), (Some(GIB), Some(2_000)), "with a cgroup namespace");
        assert_eq!(read("0::/init", &version_2("/init"), &files), (Some(GIB), Some(2_000)), "without one");
        assert_eq!(read("0::/init", &version_2("/"), &files), (Some(4_096), Some(2_000)), "in a nested group");
        let over_the_hosts_mount = version_2("/") + &version_2("/init");
        assert_eq!(read("0::/init", &over_the_hosts_mount, &files).0, Some(GIB));

        let files = [("memory/memory.limit_in_bytes", "1073741824")];
        assert_eq!(read("4:memory:/", &version_1("/"), &files).0, Some(GIB));
        assert_eq!(read(r"4:memory:/pods/a\x2db c", &version_1(r"/pods/a\134x2db\040c"), &files).0, Some(GIB));
    }

    #[test]
    fn version_1_reports_the_limit_of_an_ancestor_outside_the_container() {
        let stat = "cache 0\nhierarchical_memory_limit 1073741824\nhierarchical_memsw_limit 4096";
        let files = [("memory/memory.limit_in_bytes", NO_LIMIT), ("memory/memory.stat", stat)];
        assert_eq!(read("4:memory:/pods/a", &version_1("/pods/a"), &files).0, Some(GIB));
    }

    #[test]
    fn the_limit_of_an_unrelated_group_is_ignored() {
        let files = [("memory.max", "1073741824"), ("app/memory.max", "4096")];
        assert_eq!(read("0::/b", &version_2("/a"), &files).0, None);
        assert_eq!(read("0::/../b", &version_2("/"), &files).0, None, "the process left the namespace's root");
        assert_eq!(read("0::/app", &version_2("/../.."), &files).0, Some(GIB), "the mount is above the namespace");
    }

    #[test]
    fn missing_and_malformed_files_mean_no_limit() {
        assert_eq!(limits(tempfile::tempdir().unwrap().path()), ResourceLimits::default());
        assert_eq!(read("0::/", "", &[("memory.max", "4096")]), (None, None));
        for (memory, cpu) in [("max", "max 100000"), ("", ""), ("-1", "1 0"), ("18446744073709551615", "x y")] {
            assert_eq!(read("0::/", &version_2("/"), &[("memory.max", memory), ("cpu.max", cpu)]), (None, None));
        }
    }
}
