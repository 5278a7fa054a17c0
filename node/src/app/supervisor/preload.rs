//! Loads the worker packages into the application through `NODE_OPTIONS` and `PYTHONPATH`, and finds out why that has
//! not worked.

use std::{
    env,
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use tokio::process::Command;

use super::{group::Processes, workers::Workers};
use crate::{files::bundle, platform};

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

/// Adds the preload to the `existing` options of a command that runs in `directory`.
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
        return reason.to_owned();
    }
    let is_lost = |pids: &[u32]| pids.iter().any(|pid| has_lost_preload(*pid) == Some(true));
    if workers.members().all().is_empty() && processes.inspect(is_lost).await { REPLACED.to_owned() } else { obstacle }
}

fn has_lost_preload(pid: u32) -> Option<bool> {
    let (program, options) = platform::program_and_variable(pid, "NODE_OPTIONS")?;
    let (_, own) = platform::program_and_variable(pid, OWN_OPTIONS)?;
    Some(program.ends_with("node") && !options.to_string_lossy().contains(own.to_string_lossy().trim()))
}

/// Why the variables of a Node.js or Python process do not load the worker package.
#[derive(Clone, Copy)]
pub(super) struct Absence {
    pub(super) reason: &'static str,
    pub(super) is_python: bool,
    /// Whether the process was certainly meant to have the package.
    pub(super) is_accident: bool,
    /// Whether it is a Python program, such as supervisord, whose Node.js children would have the package.
    pub(super) may_be_launcher: bool,
}

/// `None` for a process whose variables load the package, and for any other program.
pub(super) fn absence_in(pid: u32) -> Option<Absence> {
    let variable = |name| Some(platform::program_and_variable(pid, name)?.1);
    let (program, control) = platform::program_and_variable(pid, "STARLING_RUN")?;
    let is_python = program.file_name()?.to_string_lossy().starts_with("python");
    let reason = if !is_python && !program.ends_with("node") {
        return None;
    } else if control.is_empty() {
        CLEARED
    } else if is_python {
        match installed(&own_program(), "python") {
            Some(folder) => {
                env::split_paths(&variable("PYTHONPATH")?).all(|it| it != folder).then_some(PATH_REPLACED)?
            }
            None => MISSING,
        }
    } else if variable(OWN_OPTIONS)?.is_empty() {
        MISSING
    } else {
        has_lost_preload(pid)?.then_some(REPLACED)?
    };
    let may_be_launcher = is_python && reason == MISSING && !variable(OWN_OPTIONS)?.is_empty();
    Some(Absence { reason, is_python, may_be_launcher, is_accident: [REPLACED, PATH_REPLACED].contains(&reason) })
}

/// Whether a server has reported that it cannot listen. Node.js, Gunicorn and the C libraries all use these words.
pub(super) fn shows_taken_port(output: &str) -> bool {
    output.contains(" in use")
}

/// With the preload, no server fails to listen on the node's port.
pub(super) fn hint_after_exit(output: &str, client_port: SocketAddr) -> String {
    let is_refused = |line: &str| line.contains("EADDRINUSE") && line.ends_with(&format!(":{}", client_port.port()));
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
    fn the_preload_is_quoted_and_keeps_the_options_of_the_user() {
        let options = node_options(Path::new(r#"/my "app"/a\b.js"#), Some("--trace-warnings".into()));
        assert_eq!(options, r#"--require "/my \"app\"/a\\b.js" --trace-warnings"#);
    }
}
