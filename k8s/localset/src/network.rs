//! The pod network: one network namespace per pod, on a bridge that the clients share.
//!
//! Invariants: everything is inside namespaces that end with this process, so nothing is left behind however it exits;
//! a partition silently drops packets between pods and never affects clients or probes.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};

/// The address of the bridge, from which clients and probes connect and on which DNS is served.
pub(crate) const HUB: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

/// Programs that are needed, and the Debian packages that have them.
const PROGRAMS: [(&str, &str); 5] =
    [("ip", "iproute2"), ("nft", "nftables"), ("unshare", "util-linux"), ("nsenter", "util-linux"), ("mount", "mount")];

/// The reason why this machine cannot run pods; `None` if it can.
pub(crate) fn unsupported_reason() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("creating the pods' namespaces needs root".to_owned());
    }
    let missing = |program: &str| {
        let found = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        found.is_err()
    };
    if let Some((program, package)) = PROGRAMS.into_iter().find(|(program, _)| missing(program)) {
        return Some(format!("`{program}` is not installed (Debian: {package})"));
    }
    // The kernel may lack features that the installed programs support.
    let nat = "add table ip probe; add chain ip probe c { type nat hook output priority 0; }";
    let mut trial = Command::new("unshare");
    trial.args(["--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--", "sh", "-c"]);
    trial.args(["ip link add hub type bridge && ip link add one type veth peer name two && nft \"$0\"", nat]);
    match trial.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(format!(
            "this kernel or its limits allow no namespaces, bridges or address translation: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Err(error) => Some(format!("cannot start `unshare`: {error}")),
    }
}

/// Creates the bridge. This process must be in its own network namespace.
pub(crate) fn create() -> Result<()> {
    std::fs::create_dir_all("/run/netns")?;
    // Named namespaces are files. A private mount keeps ours apart from those of other programs.
    run("mount", &["-t", "tmpfs", "tmpfs", "/run/netns"])?;
    run("ip", &["link", "set", "lo", "up"])?;
    run("ip", &["link", "add", "hub", "type", "bridge"])?;
    run("ip", &["addr", "add", &format!("{HUB}/16"), "dev", "hub"])?;
    run("ip", &["link", "set", "hub", "up"])?;
    // Service addresses belong to no interface. The route only lets packets reach the NAT rules.
    run("ip", &["route", "add", "10.78.0.0/16", "dev", "hub"])?;
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("cannot forward packets")
}

/// The address of the `number`th pod that was created. A recreated pod gets a new address.
pub(crate) fn pod_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(HUB) + 256 + number)
}

/// The address of a service.
pub(crate) fn service_address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 78, 0, u8::try_from(index + 1).unwrap_or(u8::MAX))
}

/// Creates a network namespace called `space` with this address.
pub(crate) fn add(space: &str, address: Ipv4Addr) -> Result<()> {
    // Interface names have a length limit, so the name is derived from the address instead of the pod name.
    let port = format!("v{:x}", u32::from(address));
    run("ip", &["netns", "add", space])?;
    run("ip", &["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", space])?;
    run("ip", &["link", "set", &port, "master", "hub", "up"])?;
    run("ip", &["-n", space, "addr", "add", &format!("{address}/16"), "dev", "eth0"])?;
    run("ip", &["-n", space, "link", "set", "eth0", "up"])?;
    run("ip", &["-n", space, "link", "set", "lo", "up"])?;
    run("ip", &["-n", space, "route", "add", "default", "via", &HUB.to_string()])
}

/// Deletes a pod's network namespace.
pub(crate) fn remove(space: &str) -> Result<()> {
    run("ip", &["netns", "del", space])
}

/// Drops all packets between this pod and these addresses, in both directions. An empty list removes the partition.
pub(crate) fn isolate(space: &str, from: &[Ipv4Addr]) -> Result<()> {
    let inside = |arguments: &[&str]| run("ip", &[&["netns", "exec", space, "nft"], arguments].concat());
    inside(&["flush ruleset"])?;
    if from.is_empty() {
        return Ok(());
    }
    let list = from.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>().join(", ");
    inside(&[&format!(
        "table ip cut {{\nchain in {{\ntype filter hook input priority 0;\nip saddr {{ {list} }} drop\n}}\n\
         chain out {{\ntype filter hook output priority 0;\nip daddr {{ {list} }} drop\n}}\n}}"
    )])
}

/// Replaces the nftables rules that route service addresses to pods.
pub(crate) fn set_rules(rules: &str) -> Result<()> {
    run("nft", &[rules])
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    if !output.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
