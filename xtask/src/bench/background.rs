//! Measures the CPU time that other programs used during a measurement, since background load distorts the results.
//!
//! Invariant: the CPU time of child processes is known only after they have been waited for, so both samples are taken
//! while no child runs.

use crate::clock;
use anyhow::{Context, Result};
use std::time::Instant;

/// Clock ticks per second in `/proc`, a constant of the Linux ABI.
const TICKS: f64 = 100.0;

/// A sample of the CPU time of the machine and of this process's children.
pub(super) struct BackgroundLoad {
    at: Instant,
    busy: f64,
    ours: f64,
}

impl BackgroundLoad {
    pub(super) fn now() -> Result<BackgroundLoad> {
        let machine = std::fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
        let own = std::fs::read_to_string("/proc/self/stat").context("cannot read /proc/self/stat")?;
        Ok(BackgroundLoad { at: clock::now(), busy: busy(&machine)?, ours: children(&own)? })
    }

    /// The average number of cores that other programs have used since this sample.
    pub(super) fn cores(&self) -> Result<f64> {
        let now = BackgroundLoad::now()?;
        let seconds = now.at.duration_since(self.at).as_secs_f64();
        Ok((((now.busy - self.busy) - (now.ours - self.ours)) / seconds).max(0.0))
    }
}

/// The busy time of all processors in seconds, excluding idle and I/O wait.
fn busy(stat: &str) -> Result<f64> {
    let line = stat.lines().next().context("/proc/stat is empty")?;
    let ticks: Result<Vec<f64>, _> = line.split_whitespace().skip(1).map(str::parse).collect();
    match ticks.context("/proc/stat holds no numbers")?[..] {
        [user, nice, system, _idle, _disk, irq, softirq, steal, ..] => {
            Ok((user + nice + system + irq + softirq + steal) / TICKS)
        }
        _ => anyhow::bail!("/proc/stat has too few numbers"),
    }
}

/// The CPU seconds of the children that have been waited for.
fn children(stat: &str) -> Result<f64> {
    // The program name may contain spaces and parentheses. Field 3 starts after the last closing parenthesis.
    let (_, fields) = stat.rsplit_once(')').context("/proc/self/stat names no program")?;
    let field = |number: usize| -> Result<f64> {
        let text = fields.split_whitespace().nth(number - 3).context("/proc/self/stat is too short")?;
        text.parse().context("/proc/self/stat holds no numbers")
    };
    Ok((field(16)? + field(17)?) / TICKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_the_disk_is_not_busy() {
        let stat = "cpu  100 20 300 9999 8888 4 5 6 0 0\ncpu0 1 2 3 4 5 6 7 8 0 0\n";
        assert_eq!(busy(stat).unwrap(), 4.35);
        assert!(busy("cpu 1 2 3\n").is_err());
    }

    #[test]
    fn the_time_of_children_is_found_behind_a_name_with_brackets() {
        let stat = "7 (a (b) c) S 1 2 3 4 5 6 7 8 9 10 11 12 250 150 20 0";
        assert_eq!(children(stat).unwrap(), 4.0);
    }

    #[test]
    fn child_processes_are_not_background_load() {
        let reading = BackgroundLoad::now().unwrap();
        let ours = || BackgroundLoad::now().unwrap().ours - reading.ours;
        crate::run::check(crate::run::command("sh").args(["-c", "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done"]))
            .unwrap();
        assert!(ours() > 0.01, "{} s", ours());
        reading.cores().unwrap();
    }
}
