//! The ports, directories and command lines of the nodes that `starling dev` runs.
//!
//! Invariants: everything listens on loopback. All ports derive from the first one. Each run has a new cluster key.

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::{cli::DevArgs, config::Url, files::git_ignore};

/// At the default level, the nodes' logs would push the addresses off the screen. A worker that links is still shown.
const QUIET_LOG: (&str, &str) = ("STARLING_LOG__FILTER", "warn,starling::links::session=info");
/// The variables of worker mode that the user may set otherwise. A breakpoint in a handler must not end a link.
const WORKER_DEFAULTS: [(&str, &str); 2] =
    [("STARLING_WORKERS__HISTORY", "chat:*"), ("STARLING_WORKERS__TIMEOUT", "1h")];
/// What Git must ignore in the data directory. The user may have named one that has other files too.
const IGNORED: &str = "/cluster.key\n/node-[0-9]*/\n";

/// The number of nodes, their first port and their data directory.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: u16,
    pub(super) port: u16,
    pub(super) dir: PathBuf,
    /// The nodes run in worker mode.
    workers: bool,
    upstream: Option<Url>,
}

impl Plan {
    pub(super) fn new(arguments: DevArgs) -> anyhow::Result<Plan> {
        let DevArgs { nodes, port, data_dir: dir, workers, upstream } = arguments;
        let last = u32::from(port) + 10 * (u32::from(nodes) - 1) + 3;
        anyhow::ensure!(last <= u32::from(u16::MAX), "the last node would need port {last}");
        if let Some(url) = &upstream {
            anyhow::ensure!(url.is_origin(), "--upstream cannot have a path or a query");
            let mut own = (0..nodes).flat_map(|index| [port + 10 * index, port + 10 * index + 1]);
            if let Some(taken) = own.find(|own| url.leads_to(([127, 0, 0, 1], *own).into())) {
                anyhow::bail!("the application and a node cannot both use port {taken}: move the nodes with --port");
            }
        }
        Ok(Plan { nodes, port, dir, workers, upstream })
    }

    pub(super) fn name(index: u16) -> String {
        format!("node-{index}")
    }

    fn client_port(&self, index: u16) -> u16 {
        self.port + 10 * index
    }

    /// The host and client port of a node.
    pub(super) fn authority(&self, index: u16) -> String {
        format!("127.0.0.1:{}", self.client_port(index))
    }

    pub(super) fn url(&self, index: u16) -> String {
        format!("http://{}", self.authority(index))
    }

    pub(super) fn admin_url(&self, index: u16) -> String {
        format!("http://127.0.0.1:{}", self.client_port(index) + 1)
    }

    fn mesh(&self, index: u16) -> String {
        format!("127.0.0.1:{}", self.client_port(index) + 2)
    }

    /// The port of the demo page. A single node has no demo, because its clients would have no node to reconnect to.
    pub(super) fn demo_port(&self) -> Option<u16> {
        (self.nodes > 1 && !self.workers && self.upstream.is_none()).then_some(self.port + 3)
    }

    fn key_file(&self) -> PathBuf {
        self.dir.join("cluster.key")
    }

    /// Creates the data directory and a new cluster key for this run.
    pub(super) fn prepare(&self) -> anyhow::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        git_ignore::add(&self.dir, IGNORED)?;
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(self.key_file())?;
        file.write_all(secret::<32>()?.as_bytes())?;
        Ok(())
    }

    /// The command line of one node.
    pub(super) fn arguments(&self, index: u16) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        let mut arguments: Vec<String> = vec!["serve".into()];
        let mut flag = |name: &str, value: String| arguments.extend([name.to_owned(), value]);
        flag("--node", Plan::name(index));
        flag("--listen", self.authority(index));
        flag("--admin-listen", format!("127.0.0.1:{}", self.client_port(index) + 1));
        flag("--mesh-listen", self.mesh(index));
        flag("--data-dir", path(&self.dir.join(Plan::name(index))));
        flag("--cluster-key-file", path(&self.key_file()));
        for other in (0..self.nodes).filter(|other| *other != index) {
            flag("--seed", self.mesh(other));
        }
        arguments
    }

    /// The environment variables that a node gets in addition. A value that the user has set stays.
    pub(super) fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        let defaults = WORKER_DEFAULTS.into_iter().filter(|_| self.workers).chain([QUIET_LOG]);
        let defaults = defaults.filter(|(name, _)| std::env::var_os(name).is_none());
        let workers = self.workers.then_some(("STARLING_WORKERS__ENABLED", "true"));
        let upstream = self.upstream.as_ref().map(|url| ("STARLING_SERVER__UPSTREAM", url.uri().to_string()));
        defaults.chain(workers).map(|(name, value)| (name, value.to_owned())).chain(upstream)
    }

    /// The URLs to print once all nodes are ready. `demo` is whether the demo page is served.
    pub(super) fn welcome(&self, demo: bool) -> String {
        let mut lines = vec![String::new()];
        for index in 0..self.nodes {
            let (name, url, admin) = (Plan::name(index), self.url(index), self.admin_url(index));
            lines.push(format!("  {name:<8} {url}/   admin {admin}/"));
        }
        lines.push(format!("  console  {}/", self.admin_url(0)));
        if let Some(url) = &self.upstream {
            lines.push(format!("  open     {}/   your application, forwarded to {}", self.url(0), url.uri()));
        }
        if self.workers {
            lines.push(String::new());
            lines.push("  Clients need a worker. Add this line to your application:".to_owned());
            lines.push(format!("    await useStarling(io, {{ url: \"{}\" }});", self.admin_url(0)));
            lines.push(
                "  Its clients reconnect when it restarts. To miss no event then, see `recover` in docs/how-to/deploy.md."
                    .to_owned(),
            );
        } else if self.nodes > 1 && self.upstream.is_none() {
            let ports: Vec<String> = (0..self.nodes).map(|index| self.client_port(index).to_string()).collect();
            lines.push(format!("  chat     {}/?nodes={}", self.url(0), ports.join(",")));
        }
        if let Some(port) = self.demo_port().filter(|_| demo) {
            lines.push(format!(
                "  open     http://127.0.0.1:{port}/   the demo: kill a node and watch its clients go on"
            ));
        }
        if cfg!(debug_assertions) {
            lines.push(String::new());
            lines.push("  This build is not optimized. To measure its speed, build it with --release.".to_owned());
        }
        lines.push(String::new());
        lines.join("\n")
    }
}

/// `N` random bytes as hexadecimal digits.
pub(super) fn secret<const N: usize>() -> anyhow::Result<String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn plan(nodes: u16, port: u16) -> anyhow::Result<Plan> {
        Plan::new(DevArgs { nodes, port, data_dir: PathBuf::from("data"), workers: false, upstream: None })
    }

    #[test]
    fn each_node_gets_ports_of_its_own_and_the_others_as_seeds() {
        let plan = plan(3, 3000).unwrap();
        let expected = "serve --node node-1 --listen 127.0.0.1:3010 --admin-listen 127.0.0.1:3011 --mesh-listen \
                        127.0.0.1:3012 --data-dir data/node-1 --cluster-key-file data/cluster.key --seed 127.0.0.1:3002 \
                        --seed 127.0.0.1:3022";
        assert_eq!(plan.arguments(1).join(" "), expected);
    }

    #[test]
    fn the_welcome_names_every_node_and_the_pages_that_reach_all() {
        let plan = plan(3, 3000).unwrap();
        let welcome = plan.welcome(true);
        assert!(welcome.contains("node-2   http://127.0.0.1:3020/   admin http://127.0.0.1:3021/"), "{welcome}");
        assert!(welcome.contains("chat     http://127.0.0.1:3000/?nodes=3000,3010,3020"), "{welcome}");
        assert!(welcome.contains("open     http://127.0.0.1:3003/"), "{welcome}");
        assert!(!plan.welcome(false).contains("3003"));
        assert_eq!(welcome.contains("not optimized"), cfg!(debug_assertions), "{welcome}");
    }

    #[test]
    fn a_single_node_has_no_demo() {
        let plan = plan(1, 3000).unwrap();
        assert_eq!(plan.demo_port(), None);
        assert!(!plan.welcome(true).contains("open"), "{}", plan.welcome(true));
    }

    #[test]
    fn ports_beyond_the_last_one_are_refused() {
        assert!(plan(20, 65_000).is_ok());
        assert!(plan(20, 65_400).is_err());
    }

    #[test]
    fn git_ignores_the_key_and_the_rules_of_the_user_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (new, used) = (dir.path().join("new"), dir.path().to_owned());
        fs::write(used.join(".gitignore"), "dist").unwrap();
        for (dir, start) in [(new, "/.gitignore\n"), (used, "dist\n")] {
            let plan = Plan { nodes: 1, port: 3000, dir, workers: false, upstream: None };
            (0..2).for_each(|_| plan.prepare().unwrap());
            assert_eq!(fs::read_to_string(plan.dir.join(".gitignore")).unwrap(), format!("{start}{IGNORED}"));
        }
    }

    #[test]
    fn the_key_is_fresh_each_time_and_readable_by_the_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let plan = Plan { nodes: 1, port: 3000, dir: dir.path().join("deep/dev"), workers: false, upstream: None };
        let key = || {
            plan.prepare().unwrap();
            crate::config::read_key_file(&plan.key_file()).unwrap()
        };
        assert_ne!(key(), key());
        let mode = fs::metadata(plan.key_file()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
