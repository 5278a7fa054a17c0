//! Runs the commands that the pages show, so that a stale page fails the build.
//!
//! All marked blocks of a page form one bash script, which starts with `prelude.sh`. It runs in an empty folder, with
//! the built binaries on the search path, and `starling-client` and the npm and Python packages of `tests` available.
//!
//! Invariants: a page's background processes are stopped when its script ends; the script has a time limit; its home
//! directory is its own folder, so that it installs nothing for the user.

use super::blocks::{self, Block, Kind};
use crate::{binaries, install, run};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The time limit for all commands of one page, in seconds.
const PAGE_SECONDS_MAX: &str = "600";

/// Runs the commands of these pages, whose paths start at the root. Returns the number of blocks that have passed.
pub(super) fn run(pages: &[String]) -> Result<usize> {
    let mut bash = prepare()?;
    let mut passed = 0;
    for page in pages {
        let text = fs::read_to_string(run::root().join(page)).with_context(|| format!("cannot read {page}"))?;
        let blocks = blocks::parse(&text).with_context(|| format!("in {page}"))?;
        let commands = blocks.iter().filter(|block| matches!(block.kind, Kind::Commands | Kind::Terminal(_))).count();
        if commands > 0 {
            println!("--- {page}: {commands} blocks");
            run_page(&mut bash, page, &blocks)?;
            passed += commands;
        }
    }
    ensure!(passed > 0, "no page has a command to run");
    Ok(passed)
}

/// The folder that holds each page's working directory.
fn folder() -> PathBuf {
    run::target().join("docs/pages")
}

/// Installs what the pages use, and returns the command that runs the file `page.sh` of its working directory.
fn prepare() -> Result<Command> {
    install::npm()?;
    install::redis()?;
    install::openssl()?;
    install::worker_js()?;
    binaries::build()?;
    // Node.js also searches parent folders for packages, so every page finds these links.
    let (outer, packages) = (run::target().join("docs"), run::target().join("docs/node_modules"));
    run::empty_folder(&outer)?;
    for new in [&packages, &folder()] {
        fs::create_dir(new)?;
    }
    std::os::unix::fs::symlink(install::client()?, packages.join("starling-client"))?;
    std::os::unix::fs::symlink(install::tests().join("node_modules"), folder().join("node_modules"))?;

    let ours = [Some(binaries::folder()), install::python()?.parent().map(Path::to_path_buf)].into_iter().flatten();
    let others = env::var_os("PATH").unwrap_or_default();
    let mut bash = run::command("timeout");
    bash.args(["--kill-after=30", PAGE_SECONDS_MAX, "bash", "page.sh"]);
    bash.env("PATH", env::join_paths(ours.chain(env::split_paths(&others)))?);
    // `current_exe` would name a deleted file after the build has replaced this program.
    let xtask = env::args_os().next().map(std::path::absolute).transpose()?.unwrap_or_default();
    bash.env("ROOT", run::root()).env("XTASK_BIN", xtask).env(binaries::BUILT, "1");
    bash.env("SERVER_BIN", binaries::folder().join("starling")).env("CHROMIUM", install::chromium()?);
    // npm keeps the user's registry and cache, although the home directory changes.
    for setting in ["userconfig", "cache"] {
        let path = run::output(run::command("npm").args(["config", "get", setting]))?;
        bash.env(format!("npm_config_{setting}"), path.trim());
    }
    bash.envs([("npm_config_audit", "false"), ("npm_config_fund", "false")]);
    Ok(bash)
}

fn run_page(bash: &mut Command, page: &str, blocks: &[Block]) -> Result<()> {
    let home = folder().join(page.replace('/', "-"));
    run::empty_folder(&home)?;
    // Without this file, `npm install` would change the linked packages of the parent folder.
    fs::write(home.join("package.json"), "{}")?;
    fs::write(home.join("page.sh"), script(page, blocks))?;
    let success = run::tee(bash.current_dir(&home).env("HOME", &home))?.success;
    ensure!(success, "{page}: a command failed, or the page took longer than {PAGE_SECONDS_MAX} s");
    Ok(())
}

fn script(page: &str, blocks: &[Block]) -> String {
    let mut script = String::from(include_str!("prelude.sh"));
    for Block { line, kind, text } in blocks {
        let quoted = format!("'{}'", text.replace('\'', r"'\''"));
        let commands = match kind {
            Kind::Commands => text.clone(),
            Kind::Terminal(name) => format!("terminal {name} {quoted}\n"),
            Kind::Output(name) => format!("output {name} {quoted}\n"),
            Kind::File(name) => format!("printf %s {quoted} > {name}\n"),
            Kind::Append(name) => format!("printf %s {quoted} >> {name}\n"),
        };
        script.push_str(&format!("echo \"> {page}:{line} at $SECONDS s\"\n{commands}"));
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(page: &str) -> bool {
        let (home, script) = (tempfile::tempdir().unwrap(), script("page", &blocks::parse(page).unwrap()));
        let mut bash = run::command("bash");
        bash.args(["-c", &script]).current_dir(home.path()).env("HOME", home.path());
        bash.output().unwrap().status.success()
    }

    #[test]
    fn a_terminal_must_print_what_the_page_shows() {
        let page = "```js file=a\nit's\n```\n```js append=a\n$two\n```\n```sh terminal=1\ncat a\n```\n";
        assert!(passes(&format!("{page}```text output=1\nit's\n$two\n```\n")));
        assert!(!passes(&format!("{page}```text output=1\nit's\nthree\n```\n")));
    }
}
