//! A virtual network with one network namespace per node, in which partitions and packet loss can be injected.
//!
//! Invariants: everything is inside namespaces that end with this process (see `enter`), so nothing is left behind
//! however it exits; faults drop packets between nodes silently and never affect clients.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};

/// The environment variable that marks the re-executed process.
const INSIDE: &str = "STARLING_CHAOS_INSIDE";

/// A bridge that connects the nodes and the clients.
pub(crate) struct Network {
    size: usize,
}

/// The reason why this machine cannot inject network faults; `None` if it can.
pub(crate) fn unsupported_reason() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("network faults need root".to_owned());
    }
    let missing = |program: &&str| {
        let found = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        found.is_err()
    };
    let missing = ["ip", "nft", "unshare", "mount"].into_iter().find(missing)?;
    Some(format!("`{missing}` is not installed (Debian: iproute2, nftables, util-linux)"))
}

/// Re-executes this program in new network and mount namespaces. Returns `Ok` only in the re-executed process.
pub(crate) fn enter() -> Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(());
    }
    let mut again = Command::new("unshare");
    again.args(["--net", "--mount", "--"]).arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Err(again.env(INSIDE, "1").exec()).context("cannot start `unshare`")
}

impl Network {
    /// Creates the bridge and namespaces for `size` nodes. Call [`enter`] first.
    pub(crate) fn create(size: usize) -> Result<Network> {
        run("mkdir", &["-p", "/run/netns"])?;
        // Named network namespaces are files in `/run/netns`. A private mount keeps them apart from those of other
        // programs.
        run("mount", &["-t", "tmpfs", "tmpfs", "/run/netns"])?;
        run("ip", &["link", "set", "lo", "up"])?;
        run("ip", &["link", "add", "hub", "type", "bridge"])?;
        run("ip", &["addr", "add", "10.77.0.254/24", "dev", "hub"])?;
        run("ip", &["link", "set", "hub", "up"])?;
        for index in 0..size {
            let (namespace, port) = (Network::namespace(index), format!("v{index}"));
            run("ip", &["netns", "add", &namespace])?;
            run("ip", &["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
            run("ip", &["link", "set", &port, "master", "hub", "up"])?;
            let address = format!("{}/24", Network::address(index));
            run("ip", &["-n", &namespace, "addr", "add", &address, "dev", "eth0"])?;
            run("ip", &["-n", &namespace, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", &namespace, "link", "set", "lo", "up"])?;
        }
        Ok(Network { size })
    }

    /// The name of a node's network namespace.
    pub(crate) fn namespace(index: usize) -> String {
        format!("n{index}")
    }

    /// The address of a node.
    pub(crate) fn address(index: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, u8::try_from(index + 1).unwrap_or(u8::MAX))
    }

    /// Drops all packets between this node and the others, in both directions.
    pub(crate) fn isolate(&self, index: usize) -> Result<()> {
        let others = self.others(index);
        rules(index, &format!("ip saddr {{ {others} }} drop"), &format!("ip daddr {{ {others} }} drop"))
    }

    /// Drops `percent` % of the packets that each node receives from other nodes.
    pub(crate) fn drop_packets(&self, percent: u32) -> Result<()> {
        (0..self.size).try_for_each(|index| {
            let lossy = format!("ip saddr {{ {} }} numgen random mod 100 < {percent} drop", self.others(index));
            rules(index, &lossy, "accept")
        })
    }

    /// Removes all faults.
    pub(crate) fn restore(&self) -> Result<()> {
        (0..self.size)
            .try_for_each(|index| run("ip", &["netns", "exec", &Network::namespace(index), "nft", "flush", "ruleset"]))
    }

    fn others(&self, index: usize) -> String {
        let others = (0..self.size).filter(|other| *other != index).map(|other| Network::address(other).to_string());
        others.collect::<Vec<_>>().join(", ")
    }
}

/// Installs one nftables rule for incoming packets and one for outgoing packets.
fn rules(index: usize, input: &str, output: &str) -> Result<()> {
    let text = format!(
        "table inet chaos {{\nchain in {{\ntype filter hook input priority 0; policy accept;\n{input}\n}}\n\
         chain out {{\ntype filter hook output priority 0; policy accept;\n{output}\n}}\n}}\n"
    );
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), text)?;
    run("ip", &["netns", "exec", &Network::namespace(index), "nft", "-f", &file.path().to_string_lossy()])
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    if !output.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
