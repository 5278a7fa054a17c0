//! Helpers for running other programs: paths of the tree, capturing output, and error messages.
//!
//! Invariants: a child starts in the root of the tree unless the caller sets another directory; captured output is also
//! shown as it arrives.

use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The exit code for "skipped". It is passed on, so that a skipped run counts neither as a pass nor as a failure.
pub(crate) const EXIT_SKIPPED: i32 = 77;

/// The root of the repository. The run-time value from cargo takes precedence, because two clones that share a target
/// directory may run a binary that was built in the other clone.
pub(crate) fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    here.parent().map_or_else(|| here.clone(), Path::to_path_buf)
}

/// Where cargo puts its output: `CARGO_TARGET_DIR`, else `target/`.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// Makes `folder` an empty folder.
pub(crate) fn empty_folder(folder: &Path) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))
}

/// The paths of a folder's entries, sorted.
pub(crate) fn list(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
    paths.sort();
    Ok(paths)
}

/// A command that starts in the root of the tree with nothing on its standard input.
pub(crate) fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).stdin(Stdio::null());
    command
}

/// `cargo` with these arguments; the same toolchain that built this program.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    prepare_cargo(command(cargo_program()), arguments)
}

/// Like [`cargo`], but at niceness 10, which is between that of normal test steps and that of background steps.
pub(crate) fn cargo_at_low_priority(arguments: &[&str]) -> Command {
    let mut nice = command("nice");
    nice.args(["-n", "10"]).arg(cargo_program());
    prepare_cargo(nice, arguments)
}

fn cargo_program() -> std::ffi::OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

fn prepare_cargo(mut cargo: Command, arguments: &[&str]) -> Command {
    cargo.args(arguments).env("CARGO_TERM_PROGRESS_WHEN", "never");
    // Remove the package variables that cargo set for xtask. Build scripts that read them would see a change, and cargo
    // would rebuild half the workspace.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Runs a child to completion with inherited output. If it fails, the error names the command.
pub(crate) fn check(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {}", command_line(command)))?;
    ensure!(status.success(), "{} ended with {status}", command_line(command));
    Ok(())
}

/// A finished child's interleaved standard output and error, and whether it exited with 0.
pub(crate) struct Finished {
    pub(crate) success: bool,
    pub(crate) output: String,
}

/// Runs a child to completion, and both prints and captures its output.
pub(crate) fn tee(command: &mut Command) -> Result<Finished> {
    let (reader, writer) = std::io::pipe().context("cannot create a pipe")?;
    command.stdout(writer.try_clone().context("cannot copy a pipe")?).stderr(writer);
    let mut child = command.spawn().with_context(|| format!("cannot start {}", command_line(command)))?;
    // `command` holds the pipe's write ends. Drop them, or the reader would never see end-of-file.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut output = String::new();
    let mut reader = BufReader::new(reader);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).context("cannot read a child's output")? > 0 {
        let text = String::from_utf8_lossy(&line);
        print!("{text}");
        output.push_str(&text);
        line.clear();
    }
    let status = child.wait().context("cannot wait for a child")?;
    Ok(Finished { success: status.success(), output })
}

/// Standard output of a child that must succeed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot start {}", command_line(command)))?;
    ensure!(output.status.success(), "{} ended with {}", command_line(command), output.status);
    String::from_utf8(output.stdout)
        .with_context(|| format!("{} printed bytes that are not UTF-8", command_line(command)))
}

/// Builds `starling` and `loadtest` with the `dist` profile, and returns their folder. Both are always built: building
/// one alone changes the features of shared dependencies and causes minutes of recompilation.
pub(crate) fn build_dist() -> Result<PathBuf> {
    check(&mut cargo(&["build", "--profile", "dist", "--locked", "-p", "node", "-p", "loadtest", "--bins"]))?;
    Ok(dist_binaries())
}

/// Where `build_dist` leaves the binaries.
pub(crate) fn dist_binaries() -> PathBuf {
    target().join("dist")
}

/// The short hash of the current commit, followed by "with changes" if tracked files are modified. The benchmark
/// pages do not count, because one run of the benchmarks writes them before the next.
pub(crate) fn commit() -> Result<String> {
    let hash = output(command("git").args(["rev-parse", "--short", "HEAD"]))?;
    let changes = output(command("git").args(["status", "--porcelain", "--untracked-files=no", ":!docs/benchmarks*"]))?;
    Ok(format!("{}{}", hash.trim(), if changes.is_empty() { "" } else { " with changes" }))
}

/// Describes this machine: processor, cores, memory and kernel.
pub(crate) fn machine() -> Result<String> {
    let field = |file: &str, name: &str| -> Result<String> {
        let text = std::fs::read_to_string(file)?;
        let line = text.lines().find(|line| line.starts_with(name)).with_context(|| format!("{file} has no {name}"))?;
        Ok(line.split_once(':').map_or("", |(_, value)| value).trim().to_owned())
    };
    let memory_kib: f64 = field("/proc/meminfo", "MemTotal")?.trim_end_matches(" kB").parse()?;
    Ok(format!(
        "{} ({} cores, {:.0} GiB, Linux {})",
        field("/proc/cpuinfo", "model name")?,
        std::thread::available_parallelism()?,
        memory_kib / f64::from(1 << 20),
        std::fs::read_to_string("/proc/sys/kernel/osrelease")?.trim(),
    ))
}

/// The first of these programs that the search path has.
pub(crate) fn which(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    names.iter().find_map(|name| std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file()))
}

/// The command line as text.
fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_streams_of_a_child_are_kept_in_order() {
        let finished = tee(command("sh").args(["-c", "echo one; echo two >&2; echo three; exit 3"])).unwrap();
        assert_eq!(finished.output, "one\ntwo\nthree\n");
        assert!(!finished.success);
    }

    #[test]
    fn a_failed_check_names_the_command() {
        let error = check(command("sh").args(["-c", "exit 7"])).unwrap_err();
        assert!(error.to_string().starts_with("sh -c exit 7 ended with"), "{error}");
    }

    #[test]
    fn a_program_that_does_not_exist_is_not_found() {
        assert_eq!(which(&["no-such-program-here"]), None);
        assert!(which(&["no-such-program-here", "sh"]).is_some());
    }
}
