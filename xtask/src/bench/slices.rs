//! Runs servers in alternating time slices within each second, so that all see the same machine conditions.
//!
//! A virtual machine's speed can change by 50 % between measurements, which hides a difference of 5 %. Here all servers
//! are under load together, and all but one are suspended. A closed-loop generator pauses with its server.
//!
//! Invariants: one group of processes runs at a time, with all of its threads; any whole number of seconds contains
//! equally many slices of each group; all processes are resumed at the end.

use crate::clock;
use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

/// The period within which each group of server processes runs once.
const CYCLE: Duration = Duration::from_secs(1);

/// Alternates between the groups of processes until `is_over`. Returns each group's share of the time.
pub(super) fn alternate(groups: &[Vec<String>], is_over: impl Fn() -> bool) -> Result<Vec<f64>> {
    let all_pids = groups.concat();
    let shares = signal(&all_pids, Signal::STOP).and_then(|()| cycles(groups, is_over));
    signal(&all_pids, Signal::CONT)?;
    shares
}

fn cycles(groups: &[Vec<String>], is_over: impl Fn() -> bool) -> Result<Vec<f64>> {
    let slice = CYCLE / u32::try_from(groups.len())?;
    let start = clock::now();
    let (mut run_time, mut until) = (vec![Duration::ZERO; groups.len()], start);
    while !is_over() {
        for (group, run_time) in groups.iter().zip(&mut run_time) {
            let began = clock::now();
            until += slice;
            signal(group, Signal::CONT)?;
            std::thread::sleep(until.saturating_duration_since(clock::now()));
            signal(group, Signal::STOP)?;
            *run_time += began.elapsed();
        }
    }
    let all = start.elapsed();
    Ok(run_time.iter().map(|run_time| run_time.div_duration_f64(all)).collect())
}

fn signal(pids: &[String], signal: Signal) -> Result<()> {
    for pid in pids {
        let process = Pid::from_raw(pid.parse()?).context("0 is not a process id")?;
        kill_process(process, signal).with_context(|| format!("cannot signal process {pid}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn each_runs_while_the_other_is_stopped_and_both_afterwards() {
        let children = [(); 2].map(|()| crate::run::command("sleep").arg("60").spawn().unwrap());
        let groups = children.each_ref().map(|child| vec![child.id().to_string()]);
        let stat = |pid: &str| std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let reaches = |stopped: [bool; 2]| {
            (0..500).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                groups.each_ref().map(|group| stat(&group[0]).contains(") T ")) == stopped
            })
        };
        let over = AtomicBool::new(false);
        let (alternated, shares) = std::thread::scope(|scope| {
            let shares = scope.spawn(|| alternate(&groups, || over.load(Ordering::Relaxed)));
            let alternated = reaches([false, true]) && reaches([true, false]);
            over.store(true, Ordering::Relaxed);
            (alternated, shares.join().unwrap().unwrap())
        });
        let released = reaches([false, false]);
        for mut child in children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        assert!(alternated && released);
        assert!(shares.iter().all(|share| (0.3..0.7).contains(share)), "{shares:?}");
    }
}
