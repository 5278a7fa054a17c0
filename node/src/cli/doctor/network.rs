//! Checks of this node's ports and certificate, its seeds and Redis.
//!
//! Invariants: a port is tested by binding it as the node does. A seed is probed with a packet that every QUIC server
//! answers without authentication or side effects.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::time::Duration;

use super::super::resolve::resolve;
use super::Finding;
use crate::{
    cli::admin_client, config::NodeConfig, extensions::redis, files::tls_pair::CertificatePair,
    net::dual_stack::bindable, platform, runtime::clock,
};

/// How long to wait for a seed's reply.
const SEED_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a node already runs on the admin port of this configuration.
pub(super) fn is_running(config: &NodeConfig) -> bool {
    let address = config.server.admin_listen;
    let hosts = match address.ip() {
        ip if !ip.is_unspecified() => vec![ip],
        IpAddr::V4(_) => vec![Ipv4Addr::LOCALHOST.into()],
        // A pod may have only one of the two loopback addresses.
        IpAddr::V6(_) => vec![Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()],
    };
    let mut urls = hosts.into_iter().map(|ip| format!("http://{}", SocketAddr::new(ip, address.port())));
    urls.any(|url| admin_client::probe(&url, "/livez").unwrap_or(false))
}

/// Checks that the node can bind its ports.
pub(super) fn ports(config: &NodeConfig, running: bool) -> Vec<Finding> {
    let (server, mesh) = (&config.server, config.cluster.mesh_listen);
    let mut findings = vec![
        port("client port", server.listen, tcp(server.listen), running),
        port("admin port", server.admin_listen, tcp(server.admin_listen), running),
    ];
    if config.is_clustered() {
        findings.push(port("mesh port", mesh, udp(mesh), running));
    }
    findings
}

/// Checks that an instance can bind the two ports of its cluster.
pub(super) fn cluster_ports(config: &NodeConfig) -> Vec<Finding> {
    let mesh = config.cluster.mesh_listen;
    let workers = config.cluster.worker_listen.map(|address| port("worker port", address, tcp(address), false));
    [port("mesh port", mesh, udp(mesh), false)].into_iter().chain(workers).collect()
}

fn tcp(address: SocketAddr) -> std::io::Result<()> {
    TcpListener::bind(bindable(address)).map(drop)
}

fn udp(address: SocketAddr) -> std::io::Result<()> {
    UdpSocket::bind(bindable(address)).map(drop)
}

fn port(about: &'static str, address: SocketAddr, bound: std::io::Result<()>, running: bool) -> Finding {
    let Err(error) = bound else { return Finding::ok(about, format!("{address} is free")) };
    let kind = error.kind();
    if kind == ErrorKind::AddrInUse && running {
        Finding::ok(about, format!("{address} is held by the node that runs here"))
    } else if kind == ErrorKind::AddrInUse {
        let remedy =
            format!("find the process with {}, or set another port", platform::port_owner_command(address.port()));
        Finding::fail(about, format!("{address} is taken by another process"), remedy)
    } else if kind == ErrorKind::AddrNotAvailable {
        let found = format!("{address} is not an address of this machine");
        Finding::fail(about, found, "set one that ip addr lists, or 0.0.0.0 for all")
    } else if kind == ErrorKind::PermissionDenied {
        let found = format!("{address} cannot be bound by this user");
        Finding::fail(about, found, "set a port from 1024 on, or give the binary CAP_NET_BIND_SERVICE")
    } else {
        Finding::fail(about, format!("{address} cannot be bound: {error}"), "set another address")
    }
}

/// Checks when a certificate expires. Loading the configuration already checked that it is readable.
pub(super) fn certificate(cert: &Path, key: &Path) -> Option<Finding> {
    let pair = CertificatePair::read(cert, key).ok()?;
    Some(expiry(&cert.display().to_string(), pair.expires, clock::wall_ms() / 1000))
}

fn expiry(cert: &str, expires: i64, now: u64) -> Finding {
    const ABOUT: &str = "certificate";
    const DAY: i64 = 24 * 3600;
    let days = (expires - i64::try_from(now).unwrap_or(i64::MAX)).div_euclid(DAY);
    let to_do = format!("renew it; a running node reloads the changed file automatically: {cert}");
    match days {
        ..0 => Finding::fail(ABOUT, format!("{cert} has expired: clients refuse it"), to_do),
        0..14 => Finding::warn(ABOUT, format!("{cert} expires in {days} days"), to_do),
        14.. => Finding::ok(ABOUT, format!("{cert} is valid for {days} more days")),
    }
}

/// Checks that the bridge, if configured, can connect to Redis. A failure is a warning, because the node serves without
/// it.
pub(super) fn redis(config: &NodeConfig) -> Option<Finding> {
    const ABOUT: &str = "redis";
    let settings = &config.bridge.redis;
    let (url, probed) = (settings.url.as_ref()?, redis::probe(config)?);
    Some(match probed {
        Ok(()) => Finding::ok(ABOUT, format!("{url} answers, and lets the bridge subscribe")),
        Err(error) => {
            let found = format!("{url}: {error}");
            Finding::warn(ABOUT, found, "see that it runs, and what its user may do: docs/how-to/redis-bridge.md")
        }
    })
}

/// Checks that the seeds resolve and respond.
pub(super) fn seeds(config: &NodeConfig) -> Vec<Finding> {
    let seeds = if config.is_clustered() { &config.cluster.seeds[..] } else { &[] };
    let own = [Some(config.cluster.mesh_listen), config.cluster.advertise.and_then(|advertise| advertise.address())];
    seeds.iter().map(|name| seed(name, &own)).collect()
}

/// Checks one seed. `own` holds this node's addresses, because the same seed list is usually used on every machine.
pub(super) fn seed(name: &str, own: &[Option<SocketAddr>]) -> Finding {
    const ABOUT: &str = "seed";
    let addresses = match resolve(name) {
        Ok(addresses) => addresses,
        Err(error) => {
            let found = format!("{name} cannot be resolved: {error}");
            return Finding::fail(
                ABOUT,
                found,
                "correct STARLING_CLUSTER or cluster.seeds, or the name servers in /etc/resolv.conf",
            );
        }
    };
    let mut reasons = Vec::new();
    for address in &addresses {
        let started = clock::now();
        match probe_quic(*address) {
            Ok(()) => {
                let ms = started.elapsed().as_millis();
                return Finding::ok(ABOUT, format!("{name} answers from {address} in {ms} ms"));
            }
            Err(reason) => reasons.push(format!("{address} {reason}")),
        }
    }
    let is_own = |address: &SocketAddr| {
        let covers = |own: &SocketAddr| own.ip().is_unspecified() && own.port() == address.port();
        own.iter().flatten().any(covers) && mesh::dns::is_local(address.ip())
    };
    if addresses.iter().any(|address| own.contains(&Some(*address))) || addresses.iter().all(is_own) {
        return Finding::ok(ABOUT, format!("{name} is this node, which does not run yet"));
    }
    let found = format!("{name} does not answer: {}", reasons.join(", "));
    Finding::warn(
        ABOUT,
        found,
        "if that node should be running, run starling status on it, then check that firewalls allow UDP to its port",
    )
}

/// Checks that a QUIC server listens at `address`. The probe is a long-header packet with a reserved version, to which
/// every server replies with Version Negotiation (RFC 9000, 6.1).
fn probe_quic(address: SocketAddr) -> Result<(), String> {
    const OURS: [u8; 8] = *b"starling";
    const DATAGRAM_BYTES: usize = 1200;
    let mut probe = vec![0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8];
    probe.extend(OURS);
    probe.push(8);
    probe.extend(OURS);
    probe.resize(DATAGRAM_BYTES, 0);
    let mut reply = [0; DATAGRAM_BYTES];
    let received = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).and_then(|socket| {
        socket.connect(address)?;
        socket.set_read_timeout(Some(SEED_TIMEOUT))?;
        socket.send(&probe)?;
        socket.recv(&mut reply)
    });
    match received {
        Ok(bytes) if bytes >= 7 && reply[0] & 0x80 != 0 && reply[1..5] == [0; 4] => Ok(()),
        Ok(_) => Err("does not speak QUIC".to_owned()),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Err("refuses: nobody listens there".to_owned()),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            Err("did not reply".to_owned())
        }
        Err(error) => Err(format!("cannot be reached: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::*;

    #[test]
    fn each_bind_error_has_its_own_advice() {
        let address: SocketAddr = "127.0.0.1:80".parse().unwrap();
        let find = |kind: ErrorKind, running| port("client port", address, Err(kind.into()), running);
        assert_eq!(find(ErrorKind::AddrInUse, true).state, State::Ok);
        let advice = [ErrorKind::AddrInUse, ErrorKind::AddrNotAvailable, ErrorKind::PermissionDenied, ErrorKind::Other]
            .map(|kind| find(kind, false).remedy);
        for (at, to_do) in advice.iter().enumerate() {
            assert!(!to_do.is_empty() && !advice[..at].contains(to_do), "{to_do}");
        }
    }

    #[test]
    fn a_certificate_is_reported_two_weeks_before_it_expires() {
        let now = 1_800_000_000;
        let state = |days: i64| expiry("c", 1_800_000_000 + days * 24 * 3600, now).state;
        assert_eq!([-1, 0, 13, 14].map(state), [State::Fail, State::Warn, State::Warn, State::Ok]);
    }

    #[test]
    fn a_stopped_node_that_is_its_own_seed_is_no_warning() {
        let free = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert_eq!(seed(&free.to_string(), &[None]).state, State::Warn);
        assert_eq!(seed(&free.to_string(), &[Some(free), None]).state, State::Ok);
    }

    #[test]
    fn the_probe_distinguishes_another_protocol_a_timeout_and_a_closed_port() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let echo = std::thread::spawn(move || {
            let mut buffer = [0; 2048];
            let (bytes, from) = server.recv_from(&mut buffer).unwrap();
            server.send_to(b"hello", from).unwrap();
            bytes
        });
        assert_eq!(probe_quic(address).unwrap_err(), "does not speak QUIC");
        assert_eq!(echo.join().unwrap(), 1200);
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        assert_eq!(probe_quic(silent.local_addr().unwrap()).unwrap_err(), "did not reply");
        assert_eq!(probe_quic(address).unwrap_err(), "refuses: nobody listens there");
    }
}
