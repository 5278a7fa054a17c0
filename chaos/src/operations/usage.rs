//! A node's resource usage: CPU time and memory from Linux's `/proc`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytesize::ByteSize;
use rustix::process::Pid;

/// The unit of CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// A sample of a child process. It can be taken until the parent has waited for the process.
pub(super) struct Usage {
    pub(super) exited: bool,
    /// User and system time of all threads.
    pub(super) cpu: Duration,
    pub(super) resident: ByteSize,
}

impl Usage {
    pub(super) fn of(pid: Pid) -> Result<Usage> {
        let path = format!("/proc/{}/status", pid.as_raw_nonzero());
        let status = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let path = format!("/proc/{}/stat", pid.as_raw_nonzero());
        let stat = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        Usage::parse(&stat, &status).with_context(|| format!("cannot parse {path}"))
    }

    fn parse(stat: &str, status: &str) -> Option<Usage> {
        // The fields after the program's name start with the third of proc_pid_stat(5).
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let ticks = |field: usize| fields.get(field - 3)?.parse::<u32>().ok();
        // A process that has exited has no `VmRSS` line.
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
        let resident = ByteSize::kib(resident.unwrap_or("0").trim().parse().ok()?);
        Some(Usage { exited: *fields.first()? == "Z", cpu: TICK * (ticks(14)? + ticks(15)?), resident })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_and_an_exited_process_are_parsed() {
        let usage = Usage::parse("7 (a) b) S 1 7 7 0 -1 4 5 6 7 8 120 30 9 9", "VmRSS:\t  2048 kB\n").unwrap();
        assert_eq!((usage.exited, usage.cpu, usage.resident), (false, Duration::from_millis(1500), ByteSize::mib(2)));
        let usage = Usage::parse("7 (a) Z 1 7 7 0 -1 4 5 6 7 8 1 2 9 9", "Name:\ta\n").unwrap();
        assert_eq!((usage.exited, usage.cpu, usage.resident), (true, Duration::from_millis(30), ByteSize(0)));
    }
}
