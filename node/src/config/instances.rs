//! A cluster of identical instances: `STARLING_CLUSTER`, the ports that follow from it, and each node's randomly chosen
//! number.
//!
//! Invariant: a configured `cluster.ordinal` is never replaced. A randomly chosen node number is replaced only if a
//! running node has the same one, as after a data directory was copied.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::{
    ClusterSecret, Code, Flag, Launch, NodeConfig, Problem, Raw, Sources, StoreKind, cluster_secret::MAKE_A_SECRET,
    defaults::ordinal_of, environment::items_of, preflight,
};

const VARIABLE: &str = "STARLING_CLUSTER";
const MESH_PORT: u16 = 17_946;
/// Lower numbers are left to nodes that are numbered by their names.
const DRAWN_MIN: u16 = 1_000;
/// The part of a host name that leaves room for a number in the 63 bytes of `cluster.node`.
const HOST_BYTES_MAX: usize = 57;

/// The settings of a node that a platform may replace at any time by one with another name and address.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    secret: Option<ClusterSecret>,
    /// The default of `cluster.ordinal`.
    number: u16,
}

impl Launch {
    /// Makes the node an [`Instance`] if it is in a cluster, and adds the defaults that the variables give.
    pub(crate) fn join_instances(&mut self, sources: &Sources, overrides: &str) -> Result<(), Problem> {
        let configured = NodeConfig::unchecked(self, sources, overrides);
        let hosts = items_of(sources.variable(VARIABLE).unwrap_or_default()).flat_map(str::split_whitespace);
        let hosts = hosts.map(parse_host).collect::<Result<Vec<_>, _>>()?;
        let secret = ClusterSecret::read(sources)?;
        check_combination(&configured, !hosts.is_empty(), secret.is_some())?;
        if secret.is_some() {
            self.defaults.extend(addresses(&configured, &hosts)?);
        } else if configured.cluster.seeds.is_empty() || is_numbered(&configured) {
            return Ok(());
        }
        self.instance = Some(Instance { secret, number: draw()? });
        Ok(())
    }

    /// Takes over the number that the data directory of `config` records.
    pub(crate) fn keep_stored_number(&mut self, config: &NodeConfig) {
        if let (Some(instance), Some((number, _))) = (&mut self.instance, preflight::volume_owner(config)) {
            instance.number = number;
        }
    }
}

impl NodeConfig {
    /// Whether the node has a mesh.
    pub(crate) fn has_mesh(&self) -> bool {
        self.is_clustered() || self.secret().is_some()
    }

    /// Whether the node's seeds are those of `STARLING_CLUSTER`.
    pub(crate) fn has_cluster_variable(&self) -> bool {
        self.secret().is_some() && !self.is_set_by_operator("cluster.seeds")
    }

    /// Whether the node is an [`Instance`].
    pub(crate) fn is_instance(&self) -> bool {
        self.instance().is_some()
    }

    /// Whether the node must shut down quickly, because some platforms kill a container without a persistent volume 5 s
    /// after the stop signal. True for an [`Instance`] whose store is in memory or in the default folder, which is lost
    /// with the container.
    pub(crate) fn stops_quickly(&self) -> bool {
        self.is_instance() && (self.store.kind == StoreKind::Memory || self.private_store().is_some())
    }

    pub(crate) fn secret(&self) -> Option<&ClusterSecret> {
        self.instance()?.secret.as_ref()
    }

    /// Fails if `STARLING_CLUSTER` is set but ignored, so that the node would serve outside its cluster. Commands that
    /// skip this check only warn about it.
    pub(crate) fn refuse_split(self) -> Result<NodeConfig, Vec<Problem>> {
        if warn_if_ignored(&self, &self.sources).is_none() {
            return Ok(self);
        }
        let problem = Problem::new(
            Code::Cluster,
            format!("only `starling start` reads {VARIABLE}, so this node would serve alone"),
        );
        Err(vec![problem.hint("set cluster.seeds and cluster.key_file, or unset the variable")])
    }

    /// Draws another number after a collision. Returns `false` if the node must keep its number.
    pub(crate) fn redraw(&mut self) -> bool {
        let is_drawn = !self.origins.contains_key("cluster.ordinal");
        let instance = self.launch.as_mut().and_then(|launch| launch.instance.as_mut());
        let (Some(instance), Ok(number)) = (instance.filter(|_| is_drawn), draw()) else {
            return false;
        };
        instance.number = number;
        self.apply_number();
        true
    }

    /// Sets the defaults of an instance's number and name. The name ends in the number, as host names may be equal.
    pub(super) fn apply_number(&mut self) {
        let Some(instance) = self.instance() else { return };
        let number = if self.origins.contains_key("cluster.ordinal") { self.cluster.ordinal } else { instance.number };
        let letters =
            self.sources.facts.host_name.chars().filter(|it| it.is_ascii_alphanumeric() || "-._".contains(*it));
        let host: String = letters.take(HOST_BYTES_MAX).collect();
        if !self.origins.contains_key("cluster.node") {
            self.cluster.node = format!("{host}-{number}");
        }
        self.cluster.ordinal = number;
    }

    fn instance(&self) -> Option<&Instance> {
        self.launch.as_ref()?.instance.as_ref()
    }
}

/// A warning if `STARLING_CLUSTER` is set for a node that does not read it, and would run alone.
pub(super) fn warn_if_ignored(config: &NodeConfig, sources: &Sources) -> Option<Problem> {
    let warning = Problem::new(Code::Ignored, format!("the variable {VARIABLE} is ignored"));
    (sources.variable(VARIABLE).is_some() && !config.has_mesh()).then(|| warning.hint("only `starling start` reads it"))
}

/// Whether the operator has numbered the node, as the chart does. Such a node returns under the same number.
fn is_numbered(configured: &NodeConfig) -> bool {
    let is_set = |path: &str| configured.origins.contains_key(path);
    is_set("cluster.ordinal") || (is_set("cluster.node") && ordinal_of(&configured.cluster.node).is_some())
}

fn check_combination(configured: &NodeConfig, has_hosts: bool, has_secret: bool) -> Result<(), Problem> {
    let has_seeds = !configured.cluster.seeds.is_empty();
    let (message, hint) = if has_hosts && !has_secret {
        ("STARLING_CLUSTER needs STARLING_SECRET or STARLING_SECRET_FILE", MAKE_A_SECRET)
    } else if has_hosts && has_seeds {
        ("STARLING_CLUSTER and \"cluster.seeds\" both list the instances", "remove one of them")
    } else if has_secret && configured.is_clustered() {
        ("STARLING_SECRET and \"cluster.key_file\" both give the cluster's key", "remove one of them")
    } else if has_secret && !has_hosts && !has_seeds {
        ("STARLING_SECRET needs STARLING_CLUSTER", "set it to a DNS name that lists the instances, or unset both")
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::Cluster, message).hint(hint))
}

/// Parses `HOST` or `HOST:PORT`. An IPv6 address gets brackets.
fn parse_host(item: &str) -> Result<(String, Option<u16>), Problem> {
    if let Ok(address) = item.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Ok((format!("[{address}]"), None));
    }
    let (host, port) = item.rsplit_once(':').map_or((item, None), |(host, port)| (host, Some(port)));
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    match port.map(str::parse).transpose() {
        Ok(port @ (None | Some(1..=65_534))) if is_name || item.parse::<SocketAddr>().is_ok() => {
            Ok((host.to_owned(), port))
        }
        // The message omits the value, which may be a URL with a password.
        Ok(_) | Err(_) => Err(Problem::new(Code::Value, "STARLING_CLUSTER needs HOST or HOST:PORT, or a list of them")
            .hint("for example chat.internal, or 10.0.0.1,10.0.0.2")),
    }
}

/// The defaults of the seeds and of both ports.
fn addresses(configured: &NodeConfig, hosts: &[(String, Option<u16>)]) -> Result<[Flag; 3], Problem> {
    let mut ports: Vec<u16> = hosts.iter().map(|(_, port)| port.unwrap_or(MESH_PORT)).collect();
    ports.dedup();
    let mesh = if configured.origins.contains_key("cluster.mesh_listen") {
        configured.cluster.mesh_listen
    } else if ports.len() > 1 {
        let problem = Problem::new(Code::Cluster, "STARLING_CLUSTER lists several ports");
        return Err(problem.hint("set STARLING_CLUSTER__MESH_LISTEN to the address of this instance"));
    } else {
        SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), ports.first().copied().unwrap_or(MESH_PORT))
    };
    let workers = SocketAddr::new(mesh.ip(), mesh.port().saturating_add(1));
    let seeds = hosts.iter().map(|(host, port)| format!("{host}:{}", port.unwrap_or(mesh.port()))).collect();
    let values = [
        ("cluster.seeds", Raw::List(seeds)),
        ("cluster.mesh_listen", Raw::Word(mesh.to_string())),
        ("cluster.worker_listen", Raw::Word(workers.to_string())),
    ];
    Ok(values.map(|(path, raw)| Flag { name: VARIABLE, path, raw }))
}

fn draw() -> Result<u16, Problem> {
    let mut bytes = [0; 2];
    while !(DRAWN_MIN..u16::MAX).contains(&u16::from_ne_bytes(bytes)) {
        getrandom::fill(&mut bytes)
            .map_err(|error| Problem::new(Code::Value, format!("cannot draw this node's number: {error}")))?;
    }
    Ok(u16::from_ne_bytes(bytes))
}
