//! Installs the test prerequisites that a Debian-like machine with only Rust and Node.js lacks.
//!
//! Invariants: existing programs are used as they are; only `apt-get` (as root) and `cargo install` write outside
//! `target/` and the npm folders; if a prerequisite cannot be installed, the error names it.

use crate::{binaries, run};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The version of cargo-nextest that is installed if it is missing.
const NEXTEST: &str = "0.9.143";
/// The conda-forge package with `kubectl`, which includes kustomize.
const KUBECTL_PACKAGE: &str = "kubernetes-client>=1.30";
/// The newest release of Python, as a conda-forge package. Raise it together with `.github/workflows/ci.yml`.
const NEWEST_PYTHON: &str = "python=3.15";
/// The Python packages that the workers' quick tests need.
const QUICK_PACKAGES: [&str; 5] = ["pytest", "Flask-SocketIO", "aiohttp", "requests", "websocket-client"];
/// The release of Node.js that the packages and the tests need.
const NODE_MAJOR_MIN: u32 = 26;
/// Folders that use the npm packages of another folder, through a link. A test that runs a worker in its own process
/// must load the same copy of socket.io as the worker package.
const SHARED_PACKAGES: [(&str, &str); 3] = [
    ("tests/workers", "../../worker/js/node_modules"),
    ("tests/support/workers", "../../../worker/js/node_modules"),
    ("bench", "../tests/node_modules"),
];

/// Installs everything that CI needs, and on request what the long part adds. All failures are reported together, so
/// that they can be fixed at once.
pub(crate) fn everything(with_long_part: bool) -> Result<()> {
    // Install the quick prerequisites first, because building cargo-nextest takes minutes.
    let mut outcomes = vec![
        make(),
        npm(),
        eslint().map(drop),
        npm_of(&run::root().join("client")),
        npm_of(&run::root().join("worker/js")),
        agents(),
        worker_python().map(drop),
        npm_of(&tests().join("examples")),
        examples_python().map(drop),
        openssl(),
        programs(&[("patch", "patch")]),
        balancers(),
        machines(),
        redis(),
        postgres(),
        prometheus().map(drop),
        python().map(drop),
        chromium().map(drop),
        kubectl().map(drop),
        helm().map(drop),
        mdbook().map(drop),
        nextest(),
    ];
    if with_long_part {
        outcomes.extend([valgrind(), newest_python().map(drop)]);
    }
    let missing: Vec<String> =
        outcomes.into_iter().filter_map(Result::err).map(|error| format!("\n- {error:#}")).collect();
    if missing.is_empty() { Ok(()) } else { bail!("some prerequisites are missing:{}", missing.concat()) }
}

/// Installs cargo-nextest from source if it is missing.
pub(crate) fn nextest() -> Result<()> {
    // Check through cargo, which also finds subcommands in its own `bin` folder when that is not on the search path.
    let version = run::cargo(&["nextest", "--version"]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    if version.is_ok_and(|version| version.success()) {
        return Ok(());
    }
    println!("installing cargo-nextest {NEXTEST} (once, some minutes)");
    run::check(&mut run::cargo(&["install", "--locked", "cargo-nextest", "--version", NEXTEST]))
}

/// Installs the npm packages of `tests` and `bench`.
pub(crate) fn npm() -> Result<()> {
    for (folder, packages) in SHARED_PACKAGES {
        let link = run::root().join(folder).join("node_modules");
        if let Err(error) = std::os::unix::fs::symlink(packages, &link) {
            ensure!(link.is_symlink(), "cannot create the link {}: {error}", link.display());
        }
    }
    npm_of(&tests())
}

/// Installs the tracing agents that some tests load into applications.
pub(crate) fn agents() -> Result<()> {
    npm_of(&tests().join("workers/agents"))
}

/// Installs ESLint and its rules, and returns the folder that holds them.
pub(crate) fn eslint() -> Result<PathBuf> {
    let folder = run::root().join("xtask/lint");
    npm_of(&folder)?;
    Ok(folder)
}

/// Installs a folder's npm packages from its lock file, unless the lock file is unchanged since the last install.
pub(crate) fn npm_of(folder: &Path) -> Result<()> {
    let version = run::output(run::command("node").arg("--version"))
        .with_context(|| format!("the tests need Node.js: install version {NODE_MAJOR_MIN} or newer"))?;
    let major = version.trim().trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major.is_none_or(|major| major < NODE_MAJOR_MIN) {
        bail!("Node.js {} is too old: install version {NODE_MAJOR_MIN} or newer", version.trim());
    }
    once(&folder.join("node_modules/.installed"), &folder.join("package-lock.json"), || {
        run::check(run::command("npm").args(["ci", "--no-fund", "--no-audit"]).current_dir(folder))
    })
}

/// Builds `starling-client` and returns its folder.
pub(crate) fn client() -> Result<PathBuf> {
    package("client")
}

/// Builds `starling-worker` for Node.js and returns its folder.
pub(crate) fn worker_js() -> Result<PathBuf> {
    package("worker/js")
}

fn package(folder: &str) -> Result<PathBuf> {
    let folder = run::root().join(folder);
    if binaries::are_built() {
        return Ok(folder);
    }
    npm_of(&folder)?;
    if is_up_to_date(&folder)? { Ok(folder) } else { npm_build(folder) }
}

/// Whether the file that the build of this npm package writes last is newer than all inputs of the build.
fn is_up_to_date(package: &Path) -> Result<bool> {
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified());
    let Ok(built) = modified(&package.join("dist/cjs/package.json")) else { return Ok(false) };
    let mut inputs = run::list(package)?;
    inputs.retain(|path| path.ends_with("src") || path.extension().is_some_and(|extension| extension == "json"));
    while let Some(input) = inputs.pop() {
        // The time of a folder changes when a file is removed from it.
        if modified(&input)? >= built {
            return Ok(false);
        }
        if input.is_dir() {
            inputs.extend(run::list(&input)?);
        }
    }
    Ok(true)
}

/// Builds the npm package in this folder, and returns the folder.
pub(crate) fn npm_build(folder: PathBuf) -> Result<PathBuf> {
    npm_of(&folder)?;
    run::check(run::command("npm").args(["run", "build"]).current_dir(&folder))?;
    Ok(folder)
}

/// Creates the virtual environment for the checks and tests of `worker/python`, and returns its interpreter.
pub(crate) fn worker_python() -> Result<PathBuf> {
    environment("worker-venv", &run::root().join("worker/python/requirements-dev.txt"))
}

/// Installs the newest Python for the workers' quick tests, and returns its interpreter.
pub(crate) fn newest_python() -> Result<PathBuf> {
    let folder = run::target().join(NEWEST_PYTHON.replace('=', ""));
    let pins = run::root().join("worker/python/requirements-dev.txt");
    once(&folder.join(".installed"), &pins, || {
        let micromamba = run::which(&["micromamba"])
            .context("missing on this machine: micromamba, which installs the newest Python")?;
        conda(&micromamba, &folder, &[NEWEST_PYTHON])?;
        let mut pip = run::command(folder.join("bin/python"));
        run::check(pip.args(["-m", "pip", "install", "--quiet", "--constraint"]).arg(&pins).args(QUICK_PACKAGES))
    })?;
    Ok(folder.join("bin/python"))
}

/// Creates the virtual environment of the Python examples, and returns its interpreter.
pub(crate) fn examples_python() -> Result<PathBuf> {
    environment("examples-venv", &tests().join("examples/requirements.txt"))
}

/// Installs `openssl`, which creates the certificates of the TLS suites and computes signatures in shell examples.
pub(crate) fn openssl() -> Result<()> {
    programs(&[("openssl", "openssl")])
}

/// Installs nginx and HAProxy, which the load balancer suite runs in front of the nodes.
pub(crate) fn balancers() -> Result<()> {
    programs(&[("nginx", "nginx"), ("haproxy", "haproxy")])
}

/// Installs the programs with which `tests/support/machines.mjs` creates a network, filters it and serves its names.
pub(crate) fn machines() -> Result<()> {
    programs(&[("ip", "iproute2"), ("nft", "nftables"), ("dnsmasq", "dnsmasq-base")])
}

/// Installs the programs that delay the packets of a test machine.
pub(crate) fn delay_line() -> Result<()> {
    programs(&[("vde_switch", "vde-switch"), ("wirefilter", "vde-wirefilter")])
}

/// Installs `make`, which is needed to build the memory allocator.
pub(crate) fn make() -> Result<()> {
    programs(&[("make", "make")])
}

/// Installs Valgrind, which counts instructions.
pub(crate) fn valgrind() -> Result<()> {
    programs(&[("valgrind", "valgrind")])
}

/// Installs wrk, which the benchmarks use for the HTTP API.
pub(crate) fn wrk() -> Result<()> {
    programs(&[("wrk", "wrk")])
}

/// Installs `redis-server`, which the Redis bridge suite starts.
pub(crate) fn redis() -> Result<()> {
    programs(&[("redis-server", "redis-server")])
}

/// Installs PostgreSQL, which the tests of its Socket.IO adapter start.
pub(crate) fn postgres() -> Result<()> {
    library("postgresql")
}

/// Installs `nats-server`, which the benchmarks compare with Starling, and returns its path.
pub(crate) fn nats() -> Result<PathBuf> {
    programs(&[("nats-server", "nats-server")])?;
    find_program("nats-server").context("no nats-server found: install one")
}

/// Installs Prometheus and `promtool`, which check the alerts and the dashboard. Returns the path of Prometheus.
pub(crate) fn prometheus() -> Result<PathBuf> {
    programs(&[("prometheus", "prometheus")])?;
    run::which(&["prometheus"]).context("no Prometheus found: install one with its promtool")
}

/// Installs a shared library by its Debian package name.
pub(crate) fn library(package: &str) -> Result<()> {
    let there = run::command("dpkg").args(["-s", package]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    if there.is_ok_and(|there| there.success()) { Ok(()) } else { apt(&[package]) }
}

/// Creates a Python virtual environment with the packages of `tests/requirements.txt`, and returns its interpreter.
pub(crate) fn python() -> Result<PathBuf> {
    environment("venv", &tests().join("requirements.txt"))
}

/// Creates the virtual environment `target/NAME` from a requirements file, and returns its interpreter.
pub(crate) fn environment(name: &str, wanted: &Path) -> Result<PathBuf> {
    let environment = run::target().join(name);
    let interpreter = environment.join("bin/python");
    once(&environment.join(".installed"), wanted, || {
        if run::which(&["python3"]).is_none() {
            apt(&["python3", "python3-venv"])?;
        }
        let make = || run::check(run::command("python3").args(["-m", "venv", "--clear"]).arg(&environment));
        if make().is_err() {
            // Debian packages the `venv` module separately from python3.
            apt(&["python3-venv"])?;
            make()?;
        }
        run::check(run::command(&interpreter).args(["-m", "pip", "install", "--quiet", "-r"]).arg(wanted))
    })?;
    Ok(interpreter)
}

/// The Chromium for the browser tests: `CHROMIUM`, one on the search path, or Debian's.
pub(crate) fn chromium() -> Result<PathBuf> {
    const NAMES: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];
    if let Some(given) = std::env::var_os("CHROMIUM") {
        return Ok(given.into());
    }
    if run::which(&NAMES).is_none() {
        apt(&["chromium"])?;
    }
    run::which(&NAMES).context("no Chromium found: install one or set CHROMIUM to its path")
}

/// The path of `kubectl`, which is installed if it is missing.
pub(crate) fn kubectl() -> Result<PathBuf> {
    conda_program("kubectl", KUBECTL_PACKAGE, "https://kubernetes.io/docs/tasks/tools")
}

/// The path of `helm`, which is installed if it is missing.
pub(crate) fn helm() -> Result<PathBuf> {
    conda_program("helm", "kubernetes-helm", "https://helm.sh/docs/intro/install")
}

/// The path of `mdbook`, which is installed if it is missing.
pub(crate) fn mdbook() -> Result<PathBuf> {
    conda_program("mdbook", "mdbook=0.5", "cargo install --locked mdbook@0.5.2")
}

/// The program on the search path, or else one from this conda-forge package. Without micromamba, the error refers to
/// the installation `guide`.
fn conda_program(name: &str, package: &str, guide: &str) -> Result<PathBuf> {
    if let Some(found) = run::which(&[name]) {
        return Ok(found);
    }
    let folder = run::target().join(name);
    let binary = folder.join("bin").join(name);
    if !binary.is_file() {
        let micromamba = run::which(&["micromamba"])
            .with_context(|| format!("missing on this machine: {name}. Install it ({guide}) and run this again"))?;
        conda(&micromamba, &folder, &[package])?;
    }
    Ok(binary)
}

/// Creates an environment with these conda-forge packages in `folder`.
pub(crate) fn conda(micromamba: &Path, folder: &Path, packages: &[&str]) -> Result<()> {
    let create = ["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"];
    run::check(run::command(micromamba).args(create).arg(folder).args(packages))
}

/// Installs the package of each `(program, package)` pair whose program is missing.
pub(crate) fn programs(wanted: &[(&str, &str)]) -> Result<()> {
    let missing: Vec<&str> =
        wanted.iter().filter(|(name, _)| find_program(name).is_none()).map(|(_, package)| *package).collect();
    if missing.is_empty() { Ok(()) } else { apt(&missing) }
}

/// Finds a program on the search path or in `/usr/sbin`.
fn find_program(name: &str) -> Option<PathBuf> {
    run::which(&[name]).or_else(|| Some(Path::new("/usr/sbin").join(name)).filter(|file| file.is_file()))
}

/// Builds the `dist` binaries and returns a command that runs the script at this path from the root with them.
pub(crate) fn release_script(path: &str) -> Result<Command> {
    npm()?;
    let (mut script, release) = (run::command("node"), run::build_dist()?);
    script.arg(run::root().join(path));
    script.env("STARLING_BIN", release.join("starling")).env("LOADTEST_BIN", release.join("loadtest"));
    Ok(script)
}

/// The folder of the system tests.
pub(crate) fn tests() -> PathBuf {
    run::root().join("tests")
}

/// Runs `work` unless the `stamp` file equals the `wanted` file, then copies `wanted` to `stamp`.
fn once(stamp: &Path, wanted: &Path, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let wanted = std::fs::read(wanted).with_context(|| format!("cannot read {}", wanted.display()))?;
    if std::fs::read(stamp).is_ok_and(|done| done == wanted) {
        return Ok(());
    }
    work()?;
    std::fs::write(stamp, wanted).with_context(|| format!("cannot write {}", stamp.display()))
}

/// Whether this process runs as root.
pub(crate) fn is_root() -> bool {
    run::output(run::command("id").arg("-u")).is_ok_and(|id| id.trim() == "0")
}

/// Installs Debian packages. Without root or `apt-get`, it fails with a message that lists them.
fn apt(packages: &[&str]) -> Result<()> {
    let list = packages.join(" ");
    if !is_root() || run::which(&["apt-get"]).is_none() {
        bail!(
            "missing on this machine: {list}. Install it (on Debian as root: apt-get install {list}) and run this again"
        );
    }
    println!("installing {list}");
    run::check(run::command("apt-get").args(["update", "-qq"]))?;
    let mut install = run::command("apt-get");
    install.args(["install", "-qq", "-y", "--no-install-recommends"]).args(packages);
    run::check(install.env("DEBIAN_FRONTEND", "noninteractive"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::time::Duration;

    #[test]
    fn work_is_done_once_and_again_only_after_the_wanted_file_changed() {
        let folder = tempfile::tempdir().unwrap();
        let (stamp, wanted) = (folder.path().join("stamp"), folder.path().join("lock"));
        let done = Cell::new(0);
        let work = || {
            once(&stamp, &wanted, || {
                done.set(done.get() + 1);
                Ok(())
            })
        };
        std::fs::write(&wanted, "one").unwrap();
        work().unwrap();
        work().unwrap();
        assert_eq!(done.get(), 1);
        std::fs::write(&wanted, "two").unwrap();
        work().unwrap();
        assert_eq!(done.get(), 2);
    }

    #[test]
    fn a_package_is_built_again_only_after_an_input_changed() {
        let package = tempfile::tempdir().unwrap();
        let touch = |name: &str, hours_ahead: u64| {
            let path = package.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let time = package.path().metadata().unwrap().modified().unwrap() + Duration::from_hours(hours_ahead);
            std::fs::File::create(path).unwrap().set_modified(time).unwrap();
            is_up_to_date(package.path()).unwrap()
        };
        assert!(!touch("src/deep/a.ts", 0));
        assert!(touch("dist/cjs/package.json", 1));
        assert!(touch("README.md", 2));
        assert!(!touch("src/deep/a.ts", 2));
        assert!(touch("dist/cjs/package.json", 3));
        assert!(!touch("tsconfig.json", 4));
    }

    #[test]
    fn work_that_failed_is_done_again() {
        let folder = tempfile::tempdir().unwrap();
        let (stamp, wanted) = (folder.path().join("stamp"), folder.path().join("lock"));
        std::fs::write(&wanted, "one").unwrap();
        assert!(once(&stamp, &wanted, || bail!("no network")).is_err());
        assert!(!stamp.exists());
    }
}
