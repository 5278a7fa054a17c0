//! Loads the worker packages into the application through `NODE_OPTIONS` and `PYTHONPATH`, and finds out why that has
//! not worked.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use tokio::process::Command;

use super::{group::Processes, placement::Hooks, workers::Workers};
use crate::{files::bundle, platform, state::NodeState};

const PRELOAD: &str = "node_modules/starling-worker/dist/cjs/preload.js";
/// The npm package with the `starling` command, which depends on the package with the preload.
const COMMAND_PACKAGE: &str = "node_modules/starling-gateway";
/// The commands that certainly start a Node.js application.
const NODE_COMMANDS: [&str; 6] = ["node", "npm", "npx", "pnpm", "yarn", "tsx"];
/// The variable with the preload's part of `NODE_OPTIONS`, from which the package restores it for child processes.
const OWN_OPTIONS: &str = "STARLING_RUN_PRELOAD";
const REPLACED: &str =
    "a script has replaced NODE_OPTIONS, which loads Starling: write NODE_OPTIONS=\"$NODE_OPTIONS ...\" there";
const PATH_REPLACED: &str =
    "a script has replaced PYTHONPATH, which loads Starling: write PYTHONPATH=\"$PYTHONPATH:...\" there";
const CLEARED: &str = "a program such as sudo or env has removed the variables that load Starling: let it pass them on";
const MISSING: &str = "the package starling-worker is missing: install it in the application";
const IGNORED: &str = "its Python runs with -E, -I or -S, which keeps Starling from loading: remove that option";
const BUN: &str = "it runs on Bun, into which Starling cannot load: run it on Node.js";
pub(super) const DENIED: &str = "the permissions of its runtime keep Starling from loading";
/// Part of the error for a variable that both Starling and an environment file set. The file's value is ignored,
/// because a runtime loads only variables that are not set yet. The Node.js preload prints the same text.
pub(super) const HIDDEN: &str = "would have no effect, because Starling also sets that variable";
/// What Node.js and Deno print about a missing permission.
const DENIALS: [&str; 3] = ["ERR_ACCESS_DENIED", "NotCapable", "run again with the --allow-"];

/// Sets the `NODE_OPTIONS` of a command that runs in `directory`, so that Node.js loads the worker package before the
/// application. The variable's `existing` value is kept.
pub(super) fn add(command: &mut Command, directory: &Path, existing: Option<OsString>) {
    let program = Path::new(command.as_std().get_program());
    if let Some(preload) = find_preload(directory, &own_program()) {
        command.env("NODE_OPTIONS", node_options(&preload, existing)).env(OWN_OPTIONS, node_options(&preload, None));
    } else if resolve(directory, ".pnp.cjs").is_some() {
        tracing::warn!(
            "Yarn PnP keeps the package starling-worker from being preloaded: install Starling outside the project, or \
             set `nodeLinker: node-modules` in .yarnrc.yml"
        );
    } else if NODE_COMMANDS.iter().any(|name| program.ends_with(name)) {
        tracing::warn!(
            "the package starling-worker is missing or too old: install it in the application, unless it is bundled"
        );
    }
}

/// Puts the Python package that was installed with this program before the `existing` path.
pub(super) fn add_python(command: &mut Command, existing: Option<OsString>) {
    let Some(folder) = installed(&own_program(), "python") else { return };
    let mut path = folder.into_os_string();
    // An empty entry would stand for the working directory.
    if let Some(existing) = existing.filter(|existing| !existing.is_empty()) {
        path.extend([":".into(), existing]);
    }
    command.env("PYTHONPATH", path);
}

/// Whether the Python worker package is installed with this program, in which case Starling sets `PYTHONPATH` to load
/// it.
pub(super) fn has_python() -> bool {
    installed(&own_program(), "python").is_some()
}

fn own_program() -> PathBuf {
    // macOS returns the symbolic link through which the program was started. Linux may name a file that was replaced.
    let own = env::current_exe().unwrap_or_default();
    own.canonicalize().unwrap_or(own)
}

/// A file or folder that was installed with `program`.
fn installed(program: &Path, path: &str) -> Option<PathBuf> {
    Some(bundle::find(program)?.join(path)).filter(|found| found.exists())
}

/// Returns `obstacle`, or its cause if a process lacks the preload.
pub(super) async fn explain(obstacle: String, processes: Processes, workers: &Workers<'_>) -> String {
    if let Some(reason) = workers.members().reservation().reason() {
        return reason;
    }
    let is_lost = |pids: &[u32]| pids.iter().any(|pid| has_lost_preload(*pid) == Some(true));
    if workers.members().all().is_empty() && processes.inspect(is_lost).await { REPLACED.to_owned() } else { obstacle }
}

fn has_lost_preload(pid: u32) -> Option<bool> {
    let (program, options) = platform::program_and_variable(pid, "NODE_OPTIONS")?;
    let (_, own) = platform::program_and_variable(pid, OWN_OPTIONS)?;
    Some(program.ends_with("node") && !options.to_string_lossy().contains(own.to_string_lossy().trim()))
}

/// Why a process does not have the worker package.
#[derive(Clone)]
pub(super) struct Absence {
    pub(super) reason: String,
    pub(super) hooks: Hooks,
    pub(super) is_python: bool,
    /// Whether it is a Python program, such as supervisord, whose Node.js children would have the package.
    pub(super) may_be_launcher: bool,
}

/// Why a process lacks the worker package. `None` if its variables load the package, or are not readable.
pub(super) fn absence_in(pid: u32) -> Option<Absence> {
    let variable = |name| Some(platform::program_and_variable(pid, name)?.1);
    let (program, control) = platform::program_and_variable(pid, "STARLING_RUN")?;
    let name = program.file_name()?.to_string_lossy().replace(char::is_control, " ");
    let is_python = name.starts_with("python");
    let (reason, hooks) = if ["bun", "bun.exe"].contains(&name.as_str()) {
        (BUN, Hooks::Unloadable)
    } else if !is_python && name != "node" {
        let reason = format!("it runs on {name}, in which Starling has not loaded: run it on Node.js or Python");
        return Some(Absence { reason, hooks: Hooks::Unknown, is_python, may_be_launcher: true });
    } else if control.is_empty() {
        (CLEARED, Hooks::Missing)
    } else if is_python && ignores_path(&platform::arguments_of(pid)) {
        (IGNORED, Hooks::Missing)
    } else if is_python {
        match installed(&own_program(), "python") {
            Some(folder) if env::split_paths(&variable("PYTHONPATH")?).any(|it| it == folder) => return None,
            Some(_) => (PATH_REPLACED, Hooks::Lost),
            None => (MISSING, Hooks::Missing),
        }
    } else if variable(OWN_OPTIONS)?.is_empty() {
        (MISSING, Hooks::Missing)
    } else {
        has_lost_preload(pid)?.then_some((REPLACED, Hooks::Lost))?
    };
    let may_be_launcher = is_python && [MISSING, IGNORED].contains(&reason) && !variable(OWN_OPTIONS)?.is_empty();
    Some(Absence { reason: reason.to_owned(), hooks, is_python, may_be_launcher })
}

/// Whether the options of a Python interpreter make it skip `PYTHONPATH` or `sitecustomize`.
fn ignores_path(arguments: &[String]) -> bool {
    let mut arguments = arguments.iter().skip(1);
    while let Some(letters) = arguments.next().and_then(|argument| argument.strip_prefix('-')) {
        // The options `-c`, `-m`, `-W` and `-X` take a value, and `-c` and `-m` also end the interpreter's options.
        let (switches, rest) = letters.split_at(letters.find(['c', 'm', 'W', 'X']).unwrap_or(letters.len()));
        if switches.contains(['E', 'I', 'S']) {
            return true;
        }
        if rest.starts_with(['c', 'm']) {
            return false;
        }
        if rest.len() == 1 {
            arguments.next();
        }
    }
    false
}

/// Whether a process's `output` shows that Node.js or Deno denied Starling's preload script a permission.
pub(super) fn shows_denial(output: &str) -> bool {
    DENIALS.iter().any(|text| output.contains(text)) && output.contains("starling-worker")
}

/// Whether a server has reported that it cannot listen. Node.js, Gunicorn and the C libraries all use these words.
pub(super) fn shows_taken_port(output: &str) -> bool {
    output.contains(" in use")
}

/// Text to append to the message about a process's exit, if its `output` shows a cause that concerns Starling's
/// preload. Otherwise empty.
pub(super) fn hint_after_exit(output: &str, node: &NodeState) -> String {
    if let Some(line) = output.lines().find(|line| line.contains(HIDDEN)) {
        return format!(": {}", line.trim_start_matches("error: ").replace(char::is_control, " "));
    }
    // `EADDRINUSE` on the node's port suggests that the preload was not loaded, because the preload prevents that
    // error.
    let mut ports = node.application.ports().numbers();
    ports.push(node.settings().config.server.listen.port());
    let is_refused =
        |line: &str| line.contains("EADDRINUSE") && ports.iter().any(|port| line.ends_with(&format!(":{port}")));
    if output.lines().any(is_refused) { format!("; perhaps {REPLACED}") } else { String::new() }
}

/// Prefers the application's packages to those that npm or `cargo xtask install` has installed with this `program`.
fn find_preload(directory: &Path, program: &Path) -> Option<PathBuf> {
    let among_packages = |from: &Path| {
        // pnpm shows the dependencies of a package only from that package's real directory.
        resolve(from, PRELOAD).or_else(|| resolve(&resolve(from, COMMAND_PACKAGE)?.canonicalize().ok()?, PRELOAD))
    };
    among_packages(directory).or_else(|| {
        if program.iter().any(|name| name == "node_modules") {
            return among_packages(program);
        }
        installed(program, PRELOAD)
    })
}

/// Searches upwards, as Node.js does.
fn resolve(from: &Path, path: &str) -> Option<PathBuf> {
    from.ancestors().map(|folder| folder.join(path)).find(|found| found.exists())
}

/// The preload comes first, so that it also sees what the user's own preloads load.
fn node_options(preload: &Path, existing: Option<OsString>) -> OsString {
    let quoted = preload.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
    let mut options = OsString::from(format!("--require \"{quoted}\" "));
    options.push(existing.unwrap_or_default());
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_of_the_interpreter_itself_make_python_ignore_the_preload() {
        let ignores = |line: &str| ignores_path(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(
            ["python -E a.py", "python -uIm a", "python -X dev -S a.py", "python -Wignore -E a"].map(ignores)
                == [true; 4]
        );
        assert!(
            ["python a.py -E", "python -m a -I", "python -mE", "python -WE a", "python -X -E a"].map(ignores)
                == [false; 5]
        );
    }

    #[test]
    fn the_preload_is_quoted_and_keeps_the_options_of_the_user() {
        let options = node_options(Path::new(r#"/my "app"/a\b.js"#), Some("--trace-warnings".into()));
        assert_eq!(options, r#"--require "/my \"app\"/a\\b.js" --trace-warnings"#);
    }
}
