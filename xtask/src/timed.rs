//! Runs commands of xtask as child processes, and measures their elapsed time and their CPU time.
//!
//! The kernel adds a process's CPU time to that of the parent that waits for it, and many tests exit without waiting
//! for the nodes that they have killed. Each command therefore runs under `xtask timed`, which adopts such orphans.
//!
//! Invariant: the CPU time omits only the processes that outlive the command or their process namespace.

use crate::{clock, run};
use anyhow::{Context, Result};
use clap::Args;
use rustix::process::{Pid, WaitOptions, wait};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fmt, fs};

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The times of one command. They display as two columns of a table.
#[derive(Clone, Copy, Default)]
pub(crate) struct Times {
    elapsed: Duration,
    cpu: Duration,
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>5.0} s {:>5.0} s CPU", self.elapsed.as_secs_f64(), self.cpu.as_secs_f64())
    }
}

/// A copy of this program, because cargo may replace the original during a run.
pub(crate) struct Xtask(PathBuf);

impl Xtask {
    /// Creates the folder, and the copy in it.
    pub(crate) fn copy_to(folder: &Path) -> Result<Xtask> {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let program = folder.join("xtask");
        // A step of an interrupted run may still execute the previous copy, which can then be removed but not written.
        _ = fs::remove_file(&program);
        fs::copy(std::env::current_exe()?, &program).with_context(|| format!("cannot write {}", program.display()))?;
        Ok(Xtask(program))
    }

    /// Runs this copy of the xtask binary with the arguments that `prepare` adds. Returns whether it succeeded, its
    /// running times and its output. The output also goes to `NAME.log` beside the binary.
    pub(crate) fn run(
        &self,
        name: &str,
        niceness: u8,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<(bool, Times, String)> {
        let path = self.0.with_file_name(format!("{name}.log"));
        let log = fs::File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        let (report, start) = (tempfile::NamedTempFile::new()?, clock::now());
        let mut child = run::command("nice");
        child.args(["-n", &niceness.to_string()]).arg(&self.0).arg("timed").arg(report.path()).arg(&self.0);
        let status = prepare(&mut child).stderr(log.try_clone()?).stdout(log).status().context("cannot start nice")?;
        let cpu = cpu_of_children(&fs::read_to_string(report.path())?)
            .with_context(|| format!("the command ended with {status}, and without its CPU time"))?;
        let times = Times { elapsed: start.elapsed(), cpu };
        Ok((status.success(), times, String::from_utf8_lossy(&fs::read(path)?).into_owned()))
    }
}

/// Options of `xtask timed`.
#[derive(Args)]
pub(crate) struct Options {
    /// Receives `/proc/self/stat` when the program has ended.
    report: PathBuf,
    program: OsString,
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Runs the program, waits for its orphans meanwhile, and returns whether it succeeded.
pub(crate) fn command(Options { report, program, arguments }: &Options) -> Result<bool> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let child = Pid::from_child(&run::command(program).args(arguments).spawn()?);
    loop {
        if let Some((_, status)) = wait(WaitOptions::empty())?.filter(|(ended, _)| *ended == child) {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            fs::write(report, fs::read("/proc/self/stat").context("the tests need Linux")?)?;
            return Ok(status.exit_status() == Some(0));
        }
    }
}

/// The sum of `cutime` and `cstime` in the text of `/proc/PID/stat`.
fn cpu_of_children(stat: &str) -> Option<Duration> {
    let mut ticks = stat.rsplit_once(") ")?.1.split(' ').skip(13).map(|field| field.parse::<u32>().ok());
    Some(TICK * (ticks.next()?? + ticks.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_is_that_of_the_children_in_both_modes() {
        let stat = "71 (a) b) R 70 71 70 0 -1 4194304 90 800 0 0 7 9 1200 34 20 0 1 0 5061";
        assert_eq!(cpu_of_children(stat), Some(Duration::from_millis(12_340)));
        assert_eq!(cpu_of_children(""), None);
    }
}
